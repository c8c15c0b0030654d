"""worker.sbatch on a node that reaches only a login node, with a real sshd.

The commands are those of docs/deployment.md. Slurm's commands are stand-ins.
"""

import contextlib
import os
import shutil
import signal
import unittest
from pathlib import Path

import guide
import harness
import namespaces
from routed_run import FIRST_RUN, NAME, RoutedRun

SSH = Path(harness.ROOT, ".deps/ssh/bin")
SECTION = guide.page("docs/deployment.md").partition("### Compute nodes without internet")[2]
SET_UP, SUBMIT, *_ = guide.blocks("sh", SECTION.replace("vm.example.org", NAME))
SLURM = {
    "sbatch": f'shift; exec bash {harness.ROOT}/deploy/slurm/"$@" --config "$WORKER_FILE"',
    "srun": 'shift 3; exec "$@"',
    "scontrol": "echo JobState=COMPLETING",
}
JOB = {"SLURM_JOB_NAME": "diloco", "SLURM_CPUS_ON_NODE": "1", "SLURM_JOB_NUM_NODES": "1"}


def processes_on(host: namespaces.Host) -> dict[int, str]:
    """The names of the processes in the host's network namespace, by their ids."""
    namespace, found = Path(f"/proc/{host.holder.pid}/ns/net").readlink(), {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "ns/net").readlink() == namespace:
                found[int(process.name)] = (process / "comm").read_text().strip()
    del found[host.holder.pid]
    return found


def signal_on(host: namespaces.Host, number: int, name: str = "") -> None:
    for pid, program in processes_on(host).items():
        if program.startswith(name):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


@harness.long
class Tunnel(unittest.TestCase):
    def setUp(self) -> None:
        if not (SSH / "sshd").exists():
            if any(map(shutil.which, ("micromamba", "mamba", "conda"))):
                self.skipTest("no sshd: run tests/setup")  # CI refuses this skip.
            self.skipTest("no sshd, and no micromamba, mamba or conda to install it")
        run = self.run_ = self.enterContext(RoutedRun(change=FIRST_RUN))
        self.login, self.node = run.network.add_host("login1"), run.network.add_host("node")
        self.enterContext(run.network.rules(f"iifname to-node oifname != {self.login.port} drop"))
        self.home = Path(run.path("home"))
        (self.home / ".ssh").mkdir(parents=True)
        for name, script in SLURM.items():
            (self.home / name).write_text(f"#!/bin/sh\n{script}\n")
            (self.home / name).chmod(0o755)
        self.env = {"HOME": str(self.home), "PATH": f"{self.home}:{SSH}:{guide.ENV['PATH']}"}
        # The two machines share a home directory, and see none of this machine's accounts.
        accounts = self.home / "passwd"
        accounts.write_text(f"root:*:0:0::{self.home}:/bin/sh\nsshd:*:99:99::/:/bin/false\n")
        for host in (self.login, self.node):
            host.sh(f"mount --bind {accounts} /etc/passwd")
            self.addCleanup(signal_on, host, signal.SIGKILL)
        self.start_sshd()
        done = self.login.run("bash", "-ec", SET_UP, env=self.env)
        self.assertEqual(done.returncode, 0, done.stderr)

    def start_sshd(self) -> None:
        key = self.home / "host_key"
        self.login.sh(f"{SSH}/ssh-keygen -q -t ed25519 -N '' -f {key}")
        self.login.sh("mount -t tmpfs -o mode=755 tmpfs /var; mkdir -m 755 /var/empty")
        options = (f"ListenAddress={self.login.ip}", "PidFile=none", "StrictModes=no")
        command = [SSH / "sshd", "-De", "-f/dev/null", "-h", key, *(f"-o{o}" for o in options)]
        sshd = self.run_.start_program(self.login.command(*command), "sshd")
        self.run_.wait_log(sshd, "Server listening")

    def submit(self, job: int, token: str) -> harness.Process:
        run = self.run_
        settings = {
            "checkpoint": {"every": "1h", "with_update": False},
            "bulk": {"max_rate": "128KiB/s"},
            "drain_timeout": "10m",
            "connect_timeout": "10m",
        }
        env = self.env | JOB | {"SLURM_JOB_ID": str(job), "DILOCO_JOIN_TOKEN": token}
        env |= {"DILOCO_DEVICE": "cpu", "WORKER_FILE": run.write_worker_file(0, settings)}
        command = self.node.command("env", "-C", run.dir, "bash", "-ec", SUBMIT)
        run.workers[0] = run.start_program(command, f"job-{job}", env)
        return run.workers[0]

    def test_a_job_trains_through_a_tunnel_that_breaks_and_drains_through_it(self) -> None:
        run = self.run_
        run.lead()
        token = run.invite("worker-0")
        direct = self.node.run("curl", "-sm1", "--noproxy", "*", f"https://{NAME}:7600")
        self.assertEqual(direct.returncode, 28, "the node must not reach the coordinator")

        job = self.submit(7, token)
        run.wait_training()
        self.assertRegex(run.row(0)["peer"], rf"^{self.login.ip}:\d+$")
        signal_on(self.login, signal.SIGKILL, "sshd-session")
        run.wait_log(job, "no SSH tunnel")
        run.wait_training()

        signal_on(self.node, signal.SIGTERM)  # As Slurm does to every process of a job.
        self.assertEqual(job.wait(), 0, job.log())
        self.assertEqual(job.log().count("no SSH tunnel"), 1, job.log())
        self.assertRegex(run.coordinator.log(), r"worker-0.* left")
        run.wait(lambda: not processes_on(self.node), "the tunnel ends with its job")

        self.submit(8, token)  # Its port differs from the one at which the worker enrolled.
        run.wait_training()
        run.stop()

    def test_another_server_behind_the_tunnel_is_refused(self) -> None:
        run = self.run_
        run.lead()
        token = run.invite("worker-0")
        self.assertEqual(run.coordinator.terminate(), 0)
        shutil.rmtree(run.path("state-leader"))
        run.lead()  # A new run has a new CA.
        job = self.submit(7, token)
        self.assertEqual(job.wait(), 3, job.log())
        self.assertRegex(job.log(), "CA|certificate")
        self.assertEqual(run.row(0), {})

    def test_the_key_opens_no_shell_and_no_other_port(self) -> None:
        ssh = ("ssh", "-n", "-oBatchMode=yes", "tunnel")
        shell = self.node.run(*ssh, "echo shell", env=self.env)
        self.assertEqual((shell.returncode, shell.stdout), (1, ""), shell.stderr)
        elsewhere = self.node.run(*ssh, "-W", f"{NAME}:7601", env=self.env)
        self.assertIn("administratively prohibited", elsewhere.stderr)
        reverse = ("-oExitOnForwardFailure=yes", "-R", "7700:127.0.0.1:7700")
        listening = self.node.run(*ssh, *reverse, env=self.env)
        self.assertIn("remote port forwarding failed", listening.stderr)


if __name__ == "__main__":
    harness.main()
