#include "worker/island/job_secret.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstdlib>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/ids.h"

namespace diloco {
namespace {

constexpr size_t kJobSecretBytes = 32;

// Returns "" unless the file has a secret that only this user can know.
std::string ReadOwnSecret(const std::string& path) {
  const int fd =
      open(path.c_str(), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0) return "";
  struct stat file = {};
  std::string secret(2 * kJobSecretBytes, '\0');
  const bool usable =
      fstat(fd, &file) == 0 && file.st_uid == geteuid() &&
      (file.st_mode & (S_IRWXG | S_IRWXO)) == 0 &&
      std::cmp_equal(read(fd, secret.data(), secret.size()), secret.size());
  close(fd);
  return usable ? secret : "";
}

// Creates the file if it is missing. Ranks race to do so, and link(2) lets one
// of them win, also on NFS. Returns "" on failure.
std::string SecretInFile(const std::string& path) {
  if (std::string secret = ReadOwnSecret(path); !secret.empty()) return secret;
  std::string draft = path + ".XXXXXX";
  const int fd = mkostemp(draft.data(), O_CLOEXEC);
  if (fd < 0) return "";
  const std::string secret = ToHex(RandomBytes(kJobSecretBytes));
  const bool written =
      std::cmp_equal(write(fd, secret.data(), secret.size()), secret.size()) &&
      fsync(fd) == 0;
  close(fd);
  const bool won = written && link(draft.c_str(), path.c_str()) == 0;
  unlink(draft.c_str());
  return won ? secret : ReadOwnSecret(path);
}

std::string SecretOfUser(const Placement& place) {
  std::string secret = Env("DILOCO_ISLAND_SECRET");
  if (secret.empty()) secret = Env("DILOCO_JOIN_TOKEN");
  absl::StripAsciiWhitespace(&secret);
  // TMPDIR may differ between ranks.
  if (secret.empty() && place.one_node)
    secret = SecretInFile(absl::StrCat("/tmp/diloco-island-", geteuid()));
  const bool shares_home = place.one_node || !Env("SLURM_JOB_ID").empty();
  if (secret.empty() && shares_home && !Env("HOME").empty())
    secret = SecretInFile(Env("HOME") + "/.diloco-island-secret");
  return secret;
}

}  // namespace

absl::StatusOr<std::string> FindJobSecret(const Placement& place) {
  if (place.forks && place.ranks == place.local_ranks)
    return RandomBytes(kJobSecretBytes);
  const std::string secret = SecretOfUser(place);
  if (secret.empty()) {
    return absl::InvalidArgumentError(
        "the ranks of this island share no secret, so anyone could join them; "
        "give every node the same DILOCO_JOIN_TOKEN, or set "
        "DILOCO_ISLAND_SECRET on every node to the same random text");
  }
  // The jobs of an array share their token and their home directory.
  return place.slurm ? secret + Env("SLURM_JOB_ID") : secret;
}

}  // namespace diloco
