"""How soon a distant worker trains again after each fault of its network, and a soak of all.

DILOCO_E2E_SEED and DILOCO_E2E_MINUTES vary the soak.
"""

import os
import random
import signal
import time
import unittest

import harness
from namespaces import DEAD_IP6, DEAD_IPS, NAME_SERVER
from routed_run import FIRST_RUN, NAME, RoutedRun
from store_run import KEYS

ROUND_TRIP_MS = 300
RECOVERY_SECONDS = 45


def hold(rules, seconds):
    with rules:
        time.sleep(seconds)


class Faults:
    """Each public method is a fault of worker-0's network that has ended when it returns."""

    def __init__(self, run, host):
        self.run, self.network, self.host = run, run.network, host

    def cut_for_10_s(self):
        hold(self.network.drop(self.host), 10)

    def cut_for_60_s(self):
        hold(self.network.drop(self.host), 60)

    def cut_in_one_direction(self):
        hold(self.network.rules(f"oifname {self.host.port} drop"), 20)

    def loss_of_30_percent(self):
        hold(self.network.lose(self.host, 30), 30)

    def mtu_black_hole(self):
        hold(self.network.black_hole(self.host), 30)

    def forgotten_flows(self):
        self.network.forget_flows(self.host)

    def new_address(self):
        self.host.change_address()

    def suspension(self):
        self.run.workers[0].freeze()
        hold(self.network.drop(self.host), 40)
        self.run.workers[0].signal(signal.SIGCONT)

    def moved_coordinator(self):
        self.run.leader.change_address()
        self.network.name(NAME, self.run.leader.ip)

    def cut_with_dead_addresses(self):
        self.network.name(NAME, DEAD_IP6, *DEAD_IPS, self.run.leader.ip)
        self.cut_for_10_s()

    def cut_with_a_dead_name_server(self):
        self.host.use_name_servers(DEAD_IPS[0], NAME_SERVER)
        self.cut_for_10_s()
        self.host.use_name_servers(NAME_SERVER)


def start_standby(run, host):
    standby = run.start_on(host, "--standby")
    run.wait_log(standby, "standing by")
    return standby


def take_over(run, host, standby):
    """The leader's machine vanishes, and its address stays in the name."""
    run.leader.sh("ip link set eth0 down")
    run.coordinator.kill()
    run.follow(host, standby)


@harness.long
class Recovery(unittest.TestCase):
    def check(self, run, fault):
        seconds = run.wait_training()
        print(f"{fault:32} store={bool(run.store)} {seconds:.0f} s", flush=True)
        with self.subTest(fault):
            self.assertLess(seconds, RECOVERY_SECONDS, harness.tail(run.workers[0].log_path))

    def check_all(self, run):
        far = run.network.add_host("far", ROUND_TRIP_MS)
        run.lead()
        run.work(0, far)
        run.wait_training()
        self.check(run, "no_fault")
        faults = Faults(run, far)
        for name in vars(Faults):
            if not name.startswith("_"):
                getattr(faults, name)()
                self.check(run, name)
        return faults

    def test_without_a_store(self):
        with RoutedRun(change=FIRST_RUN) as run:
            self.check_all(run)

    def test_with_a_store(self):
        with RoutedRun(store=True) as run:
            faults = self.check_all(run)
            spare = run.network.add_host("spare")
            run.network.name(NAME, run.leader.ip, spare.ip)
            take_over(run, spare, start_standby(run, spare))
            self.check(run, "takeover")
            faults.cut_for_10_s()
            self.check(run, "cut_after_a_takeover")


@harness.long
class Soak(unittest.TestCase):
    def test_random_faults_leave_a_run_that_verifies_with_every_worker(self):
        seed = int(os.environ.get("DILOCO_E2E_SEED", "1"))
        seconds = 60 * float(os.environ.get("DILOCO_E2E_MINUTES", "20"))
        draw = random.Random(seed)
        with RoutedRun(workers=3, store=True) as run:
            network = run.network
            sites = [network.add_host(f"site-{ms}", ms) for ms in (20, 100, ROUND_TRIP_MS)]
            spare = network.add_host("spare")
            network.name(NAME, run.leader.ip, spare.ip)
            run.lead()
            standby = start_standby(run, spare)
            for number, site in enumerate(sites):
                run.work(number, site)
            run.wait_training()
            faults = {
                "cut": lambda site: hold(network.drop(site), draw.uniform(2, 45)),
                "loss": lambda site: hold(network.lose(site, draw.randint(5, 30)), 20),
                "new address": lambda site: site.change_address(),
                "forgotten flows": network.forget_flows,
            }
            began = time.monotonic()
            takeover_at = draw.uniform(0.2, 0.7) * seconds
            while (now := time.monotonic() - began) < seconds:
                if run.leader is not spare and now >= takeover_at:
                    print(f"{now:4.0f} s: takeover", flush=True)
                    take_over(run, spare, standby)
                kind, site = draw.choice(sorted(faults)), draw.choice(sites)
                print(f"{now:4.0f} s: {kind} at {site.name}", flush=True)
                faults[kind](site)
                time.sleep(draw.uniform(0, 20))
            self.assertIs(run.leader, spare)
            for number in range(3):
                run.wait_training(number)
            print("updates:", [run.row(number)["rounds_folded"] for number in range(3)])
            run.stop()
            verified = spare.run(harness.CTL, "verify", run.path("spare.yaml"), env=KEYS)
            self.assertEqual(verified.returncode, 0, verified.stdout + verified.stderr)


if __name__ == "__main__":
    harness.main()
