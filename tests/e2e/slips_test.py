"""The ordinary slips of a first day end no site by surprise, and leave none hanging."""

import json
import os
import re
import signal
import unittest
from pathlib import Path

import harness
from security_test import SecureCluster

# Once the file HANG exists, the call with which each step adds the embedding's gradient blocks.
# It then gives the file one byte.
HANGING_STEP = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>
#define NAME "_ZN2at4_ops10index_add_4callERNS_6TensorElRKS2_S5_RKN3c106ScalarE"
typedef void* Function(void*, long, void*, void*, void*);
Function Hang __asm__(NAME);
void* Hang(void* self, long dim, void* index, void* source, void* alpha) {
  while (truncate(getenv("HANG"), 1) == 0) sleep(1);
  return ((Function*)dlsym(RTLD_NEXT, NAME))(self, dim, index, source, alpha);
}
"""
NVIDIA = Path(harness.ROOT, ".deps/libtorch/nvidia")


def compile_library(path, source):
    Path(path + ".c").write_text(source)
    soname = f"-Wl,-soname,{os.path.basename(path)}"
    harness.run(["cc", "-shared", "-fPIC", soname, "-o", path, path + ".c"], check=True)
    return path


class Slips(unittest.TestCase):
    def test_a_name_in_use_needs_replace_and_a_viewer_cannot_take_it(self):
        with SecureCluster(workers=1, rounds=harness.ENDLESS) as cluster:

            def refusal():
                done = cluster.ctl("invite", "site")
                self.assertEqual((done.returncode, done.stdout), (1, ""))
                return done.stderr

            cluster.start_coordinator()
            first = cluster.ctl("invite", "site")
            self.assertRegex(refusal(), "site has an open invitation.*--replace")
            site = cluster.join(0, first.stdout.strip())
            cluster.wait_version(1)
            self.assertRegex(refusal(), "site has enrolled already.*--replace")
            viewer = cluster.invite("site", "--role", "viewer")
            self.assertIn("belongs to a site", cluster.login(viewer, "me").stderr)
            cluster.wait_progress()
            self.assertIsNone(site.code())
            cluster.join(1, cluster.invite("site"))
            self.assertEqual(site.wait(), 3)
            self.assertIn("replaced by a later enrolment", site.log())
            cluster.wait_log(cluster.coordinator, "replaced the certificate of site")

    def test_any_name_of_this_machine_gets_the_credentials_of_the_run_here(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator()
            for host in ("127.0.0.1", "localhost"):
                command = [harness.CTL, "status", "--coordinator", f"{host}:{cluster.port}"]
                done = harness.run(command, cwd=cluster.dir)
                self.assertEqual(done.returncode, 0, done.stderr)

    def test_an_island_and_its_coordinator_outlive_their_terminals(self):
        with harness.Cluster(workers=1, rounds=harness.ENDLESS) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, flags=("--ranks", "2"))
            cluster.wait_version(1)
            for process in (worker, cluster.coordinator):
                process.signal(signal.SIGHUP)
            cluster.wait_version(cluster.status()["rounds"][0]["version"] + 2)
            cluster.stop()

    def test_a_stopped_run_resumes_as_if_it_had_not_stopped(self):
        with harness.Cluster(change={"sync": {"min_updates": 2}}) as cluster:
            cluster.start_coordinator()
            self.assertEqual(cluster.ctl("stop", "--after-round", "2").returncode, 0)
            for number in (0, 1):
                cluster.start_worker(number)
            cluster.finish()
            self.assertIn("`dilococtl resume` continues it", cluster.ctl("pause").stderr)
            exported = cluster.ctl("export", "--out", cluster.path("early"))
            self.assertIn("unfinished, with 33%", exported.stderr)
            self.assertEqual(cluster.ctl("resume").returncode, 0)
            cluster.coordinator.kill()
            cluster.start_all()
            self.assertEqual(cluster.finish(), harness.undisturbed_digest())
            self.assertIn("a larger train.tokens", cluster.ctl("resume").stderr)
            self.assertEqual(cluster.ctl("export", "--out", cluster.path("model")).stderr, "")

    def hang_one_of_two(self, cluster, change):
        library = compile_library(cluster.path("hang.so"), HANGING_STEP)
        cluster.start_coordinator()
        cluster.start_worker(0)
        env = {"LD_PRELOAD": library, "HANG": cluster.path("hang")}
        worker = cluster.start_worker(1, env=env, change=change)
        cluster.wait_version(1)
        Path(cluster.path("hang")).touch()
        return worker

    @harness.margins(1, 10, 60)
    def test_a_lone_worker_exits_if_its_device_hangs(self, seconds):
        with harness.Cluster(rounds=harness.ENDLESS) as cluster:
            worker = self.hang_one_of_two(cluster, {"island": {"timeout": f"{seconds}s"}})
            self.assertEqual(worker.wait(), 75)
            harness.require("in: training step" in worker.log(), "no healthy call is that slow")
            self.assertIn("the CPU has not answered", worker.log())

    def test_a_hung_worker_exits_after_the_run(self):
        with harness.Cluster(rounds=harness.ENDLESS, change={"sync": {"deadline": "3s"}}) as run:
            change = {"drain_timeout": "1s", "island": {"timeout": "1h"}}
            worker = self.hang_one_of_two(run, change)
            run.wait_status(lambda now: now["rounds"][0].get("delivered") == 1, "one site hangs")
            run.wait_version(run.status()["rounds"][0]["version"] + 2)
            run.stop()
            self.assertIn("exits without waiting for its training step", worker.log())

    def test_the_only_site_exits_after_a_stop_if_its_first_call_hangs(self):
        with harness.Cluster(workers=1, rounds=harness.ENDLESS) as run:
            library = compile_library(run.path("hang.so"), HANGING_STEP)
            run.start_coordinator()
            Path(run.path("hang")).touch()
            env = {"LD_PRELOAD": library, "HANG": run.path("hang")}
            worker = run.start_worker(0, env=env, change={"island": {"timeout": "2s"}})
            run.wait(lambda: os.path.getsize(run.path("hang")), "the worker hangs")
            run.ctl("stop").check_returncode()
            self.assertEqual(worker.wait(), 0, worker.log())
            self.assertIn("exits without waiting for its", worker.log())

    def test_a_step_of_hours_is_announced_and_shown(self):
        change = {"model": {"layers": 4, "hidden": 512, "ffn": 2048}}
        change["train"] = {"batch_tokens": 1 << 22, "tokens": "1B"}
        change["sync"] = {"steps": "by_speed"}
        with harness.Cluster(workers=1, change=change) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, change={"micro_batch": 4})
            cluster.wait_log(worker, "this run needs GPUs")
            cluster.wait_status(
                lambda now: now["workers"][0].get("progress", {}).get("state") == "probing",
                "the worker times its steps",
            )
            self.assertIn("still timing its first steps", cluster.ctl("status").stdout)

    def test_json_logs_have_the_fields_that_text_leaves_out(self):
        with harness.Cluster(rounds=1) as cluster:
            cluster.start_coordinator()
            text = cluster.start_worker(0)
            as_json = cluster.start_worker(1, flags=("--log-format", "json"))
            cluster.finish()
            entries = map(json.loads, as_json.log().splitlines())
            (joined,) = (entry for entry in entries if entry["message"].startswith("joined"))
            self.assertEqual(joined["fields"]["epoch"], "1")
            self.assertNotIn("epoch", text.log())

    @unittest.skipUnless(NVIDIA.is_dir(), "LibTorch has no CUDA libraries")
    def test_a_toolkit_on_the_path_replaces_none_of_nvidias_libraries(self):
        with harness.Cluster() as cluster:
            for library in NVIDIA.glob("*/lib/lib*.so.*"):
                compile_library(cluster.path(library.name), "")
            driver = os.path.join(harness.BIN, os.pardir, "fake-driver")
            env = {"LD_LIBRARY_PATH": f"{cluster.dir}:{driver}", "LD_DEBUG": "libs"}
            env |= {"FAKE_CUDA_VERSION": "13000", "FAKE_CUDA_INIT": "0"}
            done = harness.run([harness.WORKER, "doctor", "--list-devices"], env=env)
            loaded = re.findall(r"calling init: (\S+)", done.stderr)
            self.assertEqual([path for path in loaded if path.startswith(cluster.dir)], [])
            for name in ("libtorch_cuda.so", "libnvrtc.so", "libcudnn_graph.so"):
                self.assertIn(name, " ".join(loaded))


if __name__ == "__main__":
    harness.main()
