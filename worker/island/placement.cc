#include "worker/island/placement.h"

#include <cstdlib>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/sync/device_name.h"

namespace diloco {
namespace {

absl::StatusOr<int> EnvNumber(const char* name, int least, int most,
                              std::optional<int> fallback = {}) {
  const std::string text = Env(name);
  if (text.empty() && fallback.has_value()) return *fallback;
  int value = 0;
  if (absl::SimpleAtoi(text, &value) && value >= least && value <= most)
    return value;
  return absl::InvalidArgumentError(
      absl::StrCat("the environment variable ", name, " is ",
                   text.empty() ? "not set" : text,
                   "; an island needs a number from ", least, " to ", most));
}

absl::StatusOr<Placement> WithMaster(Placement place, const std::string& host,
                                     int port) {
  place.host = Env("MASTER_ADDR").empty() ? host : Env("MASTER_ADDR");
  if (place.host.empty())
    return absl::InvalidArgumentError(
        "set MASTER_ADDR to the address of the island's first node");
  ASSIGN_OR_RETURN(place.port, EnvNumber("MASTER_PORT", 1, 65535, port));
  place.one_node |= place.host == "127.0.0.1" || place.host == "localhost";
  return place;
}

constexpr int kTorchPort = 29500;

// Turns the placement of a node among nodes into that of its first rank.
absl::StatusOr<Placement> WithRanksPerNode(Placement place, uint64_t ranks) {
  if (ranks * place.ranks > kMaxRanks) {
    return absl::InvalidArgumentError(
        absl::StrCat("--ranks times --nodes is ", ranks * place.ranks,
                     "; an island has at most ", kMaxRanks, " ranks"));
  }
  place.local_ranks = static_cast<int>(ranks);
  place.rank *= place.local_ranks;
  place.ranks *= place.local_ranks;
  place.forks = ranks > 1;
  return place;
}

absl::StatusOr<Placement> FromFlags(const RankFlags& flags,
                                    const std::string& host = "",
                                    int port = kTorchPort) {
  if (flags.node_rank >= flags.nodes) {
    return absl::InvalidArgumentError(
        absl::StrCat("--node-rank ", flags.node_rank, " must be below --nodes ",
                     flags.nodes));
  }
  Placement place;
  place.rank = static_cast<int>(flags.node_rank);
  place.ranks = static_cast<int>(flags.nodes);
  ASSIGN_OR_RETURN(place, WithRanksPerNode(place, flags.ranks));
  place.one_node = flags.nodes == 1;
  return place.one_node ? place : WithMaster(place, host, port);
}

absl::StatusOr<Placement> FromTorchrun() {
  Placement place;
  ASSIGN_OR_RETURN(place.ranks, EnvNumber("WORLD_SIZE", 1, kMaxRanks));
  ASSIGN_OR_RETURN(place.rank, EnvNumber("RANK", 0, place.ranks - 1));
  ASSIGN_OR_RETURN(place.local_rank,
                   EnvNumber("LOCAL_RANK", 0, place.ranks - 1, 0));
  ASSIGN_OR_RETURN(place.local_ranks,
                   EnvNumber("LOCAL_WORLD_SIZE", 1, place.ranks, 1));
  place.one_node = place.local_ranks == place.ranks;
  place.agent_store = Env("TORCHELASTIC_USE_AGENT_STORE") == "True";
  return WithMaster(place, "", kTorchPort);
}

// Kubeflow and Volcano give each pod a RANK. Kubeflow multiplies WORLD_SIZE by
// a job's nprocPerNode, and has the number of pods in PET_NNODES.
absl::StatusOr<Placement> FromPod(RankFlags flags) {
  ASSIGN_OR_RETURN(const int world, EnvNumber("WORLD_SIZE", 1, kMaxRanks));
  const int pods = EnvNumber("PET_NNODES", 1, world).value_or(world);
  flags.nodes = pods;
  ASSIGN_OR_RETURN(flags.node_rank, EnvNumber("RANK", 0, pods - 1));
  return FromFlags(flags);
}

// Kubeflow Trainer 2 gives a pod only the variables for torchrun's flags.
bool InTrainJob() {
  return Env("RANK").empty() && !Env("PET_NODE_RANK").empty() &&
         !Env("PET_MASTER_ADDR").empty();
}

absl::StatusOr<Placement> FromTrainJob(RankFlags flags) {
  ASSIGN_OR_RETURN(const int pods, EnvNumber("PET_NNODES", 1, kMaxRanks));
  flags.nodes = pods;
  ASSIGN_OR_RETURN(flags.node_rank, EnvNumber("PET_NODE_RANK", 0, pods - 1));
  ASSIGN_OR_RETURN(const int port,
                   EnvNumber("PET_MASTER_PORT", 1, 65535, kTorchPort));
  return FromFlags(flags, Env("PET_MASTER_ADDR"), port);
}

absl::StatusOr<Placement> FromSlurm() {
  if (Env("SLURM_PROCID").empty()) {
    return absl::InvalidArgumentError(
        "island.launcher is slurm, but SLURM_PROCID is not set; start the "
        "worker with srun");
  }
  Placement place;
  place.slurm = true;
  ASSIGN_OR_RETURN(place.ranks, EnvNumber("SLURM_NTASKS", 1, kMaxRanks));
  ASSIGN_OR_RETURN(place.rank, EnvNumber("SLURM_PROCID", 0, place.ranks - 1));
  ASSIGN_OR_RETURN(place.local_rank,
                   EnvNumber("SLURM_LOCALID", 0, place.ranks - 1, 0));
  place.one_node = Env("SLURM_STEP_NUM_NODES") == "1";
  // Below the ephemeral ports, and different for neighbouring jobs and steps.
  const int64_t job = EnvNumber("SLURM_JOB_ID", 0, INT32_MAX).value_or(0);
  const int64_t step = EnvNumber("SLURM_STEP_ID", 0, INT32_MAX).value_or(0);
  return WithMaster(place, FirstSlurmHost(Env("SLURM_STEP_NODELIST")),
                    static_cast<int>(20000 + (job * 97 + step) % 9000));
}

int VisibleGpus() {
  const absl::StatusOr<GpuDriver> driver = CurrentGpuPlatform()->Driver();
  return driver.ok() ? static_cast<int>(driver->gpus.size()) : 0;
}

// Returns the mean number of ranks on a node, rounded up.
int RanksPerNode(const Placement& place) {
  if (place.one_node) return place.ranks;
  if (!place.slurm) return place.local_ranks;
  const int nodes = EnvNumber("SLURM_STEP_NUM_NODES", 1, kMaxRanks).value_or(1);
  return (place.ranks + nodes - 1) / nodes;
}

}  // namespace

absl::StatusOr<Placement> FindPlacement(Launcher launcher, RankFlags flags,
                                        int auto_ranks) {
  const uint64_t asked = flags.ranks;
  if (asked == RankFlags::kAuto) flags.ranks = auto_ranks;
  if (launcher == Launcher::kAuto && flags.nodes == 1 && InTrainJob())
    return FromTrainJob(flags);
  const bool torchrun = launcher == Launcher::kAuto && !Env("RANK").empty() &&
                        !Env("MASTER_ADDR").empty() &&
                        !Env("WORLD_SIZE").empty() && Env("WORLD_SIZE") != "1";
  if (!torchrun && launcher != Launcher::kSlurm) return FromFlags(flags);
  const bool alone_on_node =
      torchrun ? Env("LOCAL_RANK").empty()
               : Env("SLURM_NTASKS") == Env("SLURM_STEP_NUM_NODES");
  if (alone_on_node && asked != 1 && flags.nodes == 1) {
    if (torchrun) return FromPod(flags);
    ASSIGN_OR_RETURN(const Placement node, FromSlurm());
    return WithRanksPerNode(node, flags.ranks);
  }
  if (asked > 1 || flags.nodes > 1) {
    return absl::InvalidArgumentError(absl::StrCat(
        torchrun ? "torchrun (RANK and WORLD_SIZE are set)" : "srun",
        " already starts the ranks; remove --ranks and --nodes, or pass "
        "--launcher none"));
  }
  return torchrun ? FromTorchrun() : FromSlurm();
}

std::string FirstSlurmHost(absl::string_view list) {
  std::string host;
  enum { kName, kFirstNumber, kOtherNumbers } in = kName;
  for (const char c : list) {
    if (c == ',' && in == kName) break;
    if (c == '[') {
      in = kFirstNumber;
    } else if (c == ']') {
      in = kName;
    } else if (in != kName && (c == ',' || c == '-')) {
      in = kOtherNumbers;
    } else if (in != kOtherNumbers) {
      host += c;
    }
  }
  return host;
}

absl::StatusOr<Device> OpenDeviceOfRank(const std::string& name,
                                        const Placement& place) {
  if (name == "cpu" || !IsDeviceName(name)) return OpenDevice(name);
  const int gpus = VisibleGpus();
  if (gpus == 0) return OpenDevice(name);
  // With --gpus-per-task, Slurm shows each task only its own GPU.
  if (place.slurm && !place.forks && gpus == 1 &&
      Env("SLURM_GPUS_ON_NODE") != "1")
    return OpenDevice("cuda");
  const int index = GpuIndex(name).value_or(0) + place.local_rank;
  if (index < gpus) return OpenDevice(absl::StrCat("cuda:", index));
  return absl::InvalidArgumentError(
      absl::StrCat("there are more ranks than devices: it needs cuda:", index,
                   ", but its node shows ", gpus,
                   " GPU(s); start one rank per GPU, or use device cpu"));
}

void WarnOfIdleGpus(const std::string& name, const Placement& place) {
  if (name != "auto" && name != "cuda") return;
  const int gpus = VisibleGpus(), used = RanksPerNode(place);
  if (used >= gpus) return;
  const bool torchrun =
      place.ranks > 1 && !place.slurm && !Env("LOCAL_RANK").empty();
  const bool can_fork = place.forks || (used == 1 && !torchrun);
  DILOCO_LOG(WARNING) << "this worker uses " << used << " of its node's "
                      << gpus << " GPUs; "
                      << (can_fork ? "pass --ranks auto"
                                   : "start a process for each")
                      << " to use them all, or choose some with --device "
                         "cuda:N or CUDA_VISIBLE_DEVICES";
}

}  // namespace diloco
