"""A clone of the last commit builds in a minimal Debian root, installs and trains over TLS.

The builds are unoptimised and stay in .deps/deploy, so that a later run is incremental.
"""

import os
import shutil

import artifacts
from fresh_root import chroot
from support import CACHE, DEPLOY, JOBS, LIBTORCH, ROOT, SMALL, Case, harness, need_conda
from support import need_debian, sh, write_yaml

RUN = {"run": {"name": "source"}, "model": {"from": "config"}}
CLONE = """
    git config --global --replace-all safe.directory /origin.git
    test -d /src/.git || git clone file:///origin.git /src
    cd /src
    git fetch origin HEAD
    git checkout --quiet --force FETCH_HEAD
    mkdir -p .deps
    ln -sfn /deps/arrow .deps/arrow
    PATH=/src/.deps/toolchain/bin:$PATH
"""


class FromGit(Case):
    def open_root(self, release):
        self.root = CACHE / f"{release}-build"
        if not (self.root / "src").exists():
            self.root.mkdir(parents=True, exist_ok=True)
            sh("tar", "-xf", artifacts.debian_tarball(release), "-C", self.root)
            (self.root / "src").mkdir()
        for name in ("resolv.conf", "hosts"):
            shutil.copy(f"/etc/{name}", self.root / "etc")
        # deploy/setup downloads the compiler, and must trust what this host trusts.
        shutil.copy("/etc/ssl/certs/ca-certificates.crt", self.root / "etc/host.crt")
        shutil.rmtree(self.root / "tmp/run", ignore_errors=True)
        shutil.copytree(harness.data_dir(), self.root / "tmp/run")
        write_yaml(self.root / "tmp/run/run.yaml", harness.merged(SMALL, RUN))
        sh("chmod", "-R", "a+rwX", self.root / "tmp/run")
        origin = sh("git", "-C", ROOT, "rev-parse", "--absolute-git-dir")
        self.mounts = {"/origin.git": origin, "/torch": LIBTORCH, "/deps": ROOT / ".deps"}

    def inside(self, user):
        return [
            *chroot(self.root, user, self.mounts),
            *("env", "-i", "-C", "/tmp/run"),
            *("HOME=/tmp/run", "PATH=/tmp/run/prefix/bin:/usr/sbin:/usr/bin", "OMP_NUM_THREADS=1"),
            *("DEBIAN_FRONTEND=noninteractive", "DILOCO_LIBTORCH=/torch/torch", "CCACHE_DISABLE=1"),
            *("PIP_CERT=/etc/host.crt", "SSL_CERT_FILE=/etc/host.crt"),
        ]

    def build(self, user, preparation, preset, targets):
        script = f"""{preparation}
            cmake --preset {preset} -DCMAKE_BUILD_TYPE=None -DDILOCO_LIBTORCH=$DILOCO_LIBTORCH
            cmake --build --preset {preset} -j {JOBS} --target {targets}
            cmake --install build/{preset} --prefix /tmp/run/prefix --strip
        """
        sh(*self.inside(user), "bash", "-ec", script, timeout=3600)

    def train_without_the_checkout(self):
        self.mounts["/src"] = self.dir
        self.go_offline()
        user = self.inside("nobody")
        self.assert_plugins_load(user, self.root)
        ctl = [*user, "dilococtl", "--credentials", "state/operator"]
        token = self.start_coordinator([*user, "diloco-coordinator", "--config", "run.yaml"], ctl)
        sh(*user, f"DILOCO_JOIN_TOKEN={token}", "diloco-worker", "run", "--shard", "train-*.bin")
        self.assert_trained(ctl)
        self.assertIn("Dygraph", harness.get("http://127.0.0.1:7601/")[1])

    def test_debian_13_with_the_compiler_that_setup_fetches(self):
        self.open_root("trixie")
        git = "apt-get update; apt-get install -y --no-install-recommends git"
        self.build("root", f"{git} {CLONE} deploy/setup", "release", "programs unit_base")
        sh(*self.inside("root"), "/src/build/release/bin/unit_base")
        self.train_without_the_checkout()

    def test_conda_forge_without_root_or_any_package(self):
        self.open_root("bookworm")
        self.addCleanup(os.environ.update, PATH=os.environ["PATH"])
        prefix = need_conda("conda", "-f", DEPLOY / "conda/environment.yml")
        # Debian's copies stand in for the two downloads.
        sh(DEPLOY / "package/fetch-civetweb", self.dir / "civetweb")
        source = f"DILOCO_CIVETWEB_SOURCE={self.dir}/civetweb"
        dygraphs = "DILOCO_DYGRAPHS=/usr/share/javascript/dygraphs/dygraph.min.js"
        sh("env", source, dygraphs, "micromamba", "run", "-p", prefix, DEPLOY / "conda/setup")
        self.mounts[prefix] = prefix
        shutil.copy(shutil.which("micromamba"), self.root / "usr/bin")
        shutil.chown(self.root / "src", "nobody")
        activate = f'eval "$(micromamba shell activate -s bash -p {prefix})"; CXXFLAGS+=" -O0"'
        self.build("nobody", activate + CLONE, "conda", "all")
        self.train_without_the_checkout()


if __name__ == "__main__":
    need_debian("dpkg-dev", "git")
    harness.main()
