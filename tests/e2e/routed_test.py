"""Workers on a real network stack: dead addresses, delay, deep queues and MTU black holes."""

import os
import re
import unittest
from pathlib import Path

import first_run
import harness
from namespaces import DEAD_IP6, DEAD_IPS, NAME_SERVER
from routed_run import FIRST_RUN, NAME, RoutedRun

ISLAND = ("--nodes", "2", "--island-timeout", "15s")


class Connecting(unittest.TestCase):
    def test_a_worker_gets_past_dead_addresses_and_returns_from_a_new_one(self):
        with RoutedRun(change=FIRST_RUN) as run:
            first_run.check(run)
            far = run.network.add_host("far", round_trip_ms=100)
            run.network.name(NAME, DEAD_IP6, *DEAD_IPS, run.leader.ip)
            run.lead()
            worker = run.work(0, far)
            run.wait_training()
            far.change_address()
            run.wait_log(worker, "dropped the connection")
            run.wait_training()
            self.assertRegex(run.row(0)["peer"], rf"^{far.ip}:\d+$")
            run.stop()

    @harness.long
    def test_every_client_connects_over_a_second_with_a_dead_name_server(self):
        with RoutedRun(store=True, change=FIRST_RUN) as run:
            far = run.network.add_host("far", round_trip_ms=1000)
            far.use_name_servers(DEAD_IPS[0], NAME_SERVER)
            run.network.name(NAME, DEAD_IP6, *DEAD_IPS, run.leader.ip)
            run.lead()
            run.work(0, far)
            command = [harness.COORDINATOR, "--aggregator", "--coordinator", f"{NAME}:7600"]
            command += ["--credentials", run.path("aggregator")]
            env = {"DILOCO_JOIN_TOKEN": run.invite("helper", "--role", "aggregator")}
            aggregator = run.start_program(far.command(*command), "aggregator", env)
            flags = ("--coordinator", f"{NAME}:7600", "--credentials", run.operator)
            status = far.run(harness.CTL, "status", *flags)
            self.assertEqual(status.returncode, 0, status.stderr)
            self.assertIn("accepts the token", run.doctor_on(far))
            run.wait_log(aggregator, "aggregating for")
            aggregator.terminate()
            run.wait_training()

    @harness.long
    def test_a_black_hole_in_one_family_leaves_the_other(self):
        with RoutedRun(change=FIRST_RUN) as run:
            far = run.network.add_host("far", round_trip_ms=300)
            run.network.name(NAME, run.leader.ip6, run.leader.ip)
            run.lead()
            with run.network.black_hole(far, "meta nfproto ipv6"):
                run.work(0, far)
                run.wait_training()
                found = run.doctor_on(far)
            self.assertRegex(found, rf"address +{run.leader.ip}:7600: answers")
            self.assertRegex(found, rf"address +\[{run.leader.ip6}\]:7600: .*MTU black hole")

    @harness.long
    def test_mtu_probing_gets_a_worker_through_a_black_hole(self):
        with RoutedRun(change=FIRST_RUN) as run:
            far = run.network.add_host("far", round_trip_ms=300)
            for host in (far, run.leader):
                host.sh("echo 1 > /proc/sys/net/ipv4/tcp_mtu_probing")
            run.lead()
            with run.network.black_hole(far):
                run.work(0, far)
                run.wait_training()

    @harness.long
    def test_a_firewall_that_limits_connections_only_shrinks_the_pool(self):
        # With 10, the pool of the downloads fits, and leaves no room for the uploads.
        for limit in (4, 10):
            with self.subTest(limit), RoutedRun(change=FIRST_RUN) as run:
                far = run.network.add_host("far", round_trip_ms=40)
                run.lead()
                rule = f"iifname {far.port} tcp dport 7600 ct state new ct count over {limit} drop"
                with run.network.rules(rule):
                    worker = run.work(0, far)
                    run.wait_log(worker, "as if a firewall limited them")
                    run.wait_training()
                    seen = len(worker.log())
                    run.wait_training()
                    self.assertNotIn("interrupted", worker.log()[seen:])


@harness.long
class Doctor(unittest.TestCase):
    def test_it_says_what_each_address_did(self):
        with RoutedRun() as run:
            site, empty = run.network.add_host("site"), run.network.add_host("empty")
            run.network.name(NAME, DEAD_IPS[0], empty.ip, run.leader.ip)
            run.lead()
            with run.network.black_hole(site):
                found = run.doctor_on(site)
            self.assertRegex(found, "connection FAILED")
            self.assertIn(f"{DEAD_IPS[0]}:7600 (timed out", found)
            self.assertIn(f"{empty.ip}:7600 (Connection refused", found)
            self.assertRegex(found, rf"{run.leader.ip}:7600 \(it accepts.*MTU black hole")
            self.assertNotIn("security.tls", found)

    def test_it_finds_a_black_hole_that_the_handshake_passes(self):
        with RoutedRun() as run:
            site = run.network.add_host("site")
            run.lead()
            with run.network.rules(f"iifname {site.port} meta length gt 1400 drop"):
                self.assertRegex(run.doctor_on(site), "FAILED.*small calls.*MTU black hole")


@harness.long
class DeepQueues(unittest.TestCase):
    def check(self, store, up, queue_seconds, round_trip_ms=0):
        """Transfers of 6 MB cross 1 Mbit/s."""
        if up:
            change = first_run.settings({"model": {"vocab": 184320}})
        else:
            change = {"model": {"vocab": 49152}, "sync": {"up": "int8", "down": "fp32"}}
        change = harness.merged(change, {"sync": {"deadline": "10m"}})
        with RoutedRun(store=store, change=change) as run:
            site = run.network.add_host("site", round_trip_ms)
            run.network.narrow(site, up, 1_000_000, queue_seconds)
            run.lead()
            worker = run.work(0, site, change={"bulk": {"max_rate": "none"}})
            run.wait_training()
            transfers = r"\w+loaded bytes.*|synchronised.*|dropped the conn"
            print(*re.findall(transfers, worker.log()), sep="\n")
            self.assertNotIn("is lost", run.coordinator.log())
            self.assertLessEqual(worker.log().count("dropped the connection"), 2)

    def test_an_upload_to_a_store_leaves_room_for_heartbeats(self):
        self.check(store=True, up=True, queue_seconds=4)

    def test_a_download_from_a_store_leaves_room_for_heartbeats(self):
        self.check(store=True, up=False, queue_seconds=4)

    def test_an_upload_to_the_coordinator_leaves_room_for_heartbeats(self):
        self.check(store=False, up=True, queue_seconds=4)

    def test_a_download_from_the_coordinator_leaves_room_for_heartbeats(self):
        self.check(store=False, up=False, queue_seconds=4)

    def test_a_pooled_upload_leaves_room_for_heartbeats(self) -> None:
        self.check(store=False, up=True, queue_seconds=4, round_trip_ms=40)

    def test_a_pooled_download_leaves_room_for_heartbeats(self) -> None:
        self.check(store=False, up=False, queue_seconds=4, round_trip_ms=40)

    def test_the_parts_of_a_model_do_not_stall_each_other_on_a_narrow_link(self):
        model = {"layers": 4, "hidden": 128, "ffn": 384}
        with RoutedRun(change=first_run.settings({"model": model})) as run:
            site = run.network.add_host("site", round_trip_ms=200)
            # A heartbeat that the full queue dropped would interrupt the downloads too.
            run.network.narrow_downloads(site, 250_000, 2)
            run.lead()
            worker = run.work(0, site, change={"bulk": {"max_rate": "none"}})
            run.wait_log(worker, "has the global model")
            self.assertNotIn("no progress", worker.log())


@harness.long
class Stuck(unittest.TestCase):
    def check_worker(self, *sides, change=None):
        with RoutedRun(workers=2, change=change) as run:
            site, other = run.network.add_host("site"), run.network.add_host("other")
            run.lead()
            run.work(0, site)
            run.work(1, other)
            run.wait_training()

            def findings():
                return [(one["kind"], one["worker"]) for one in run.status()["health"]]

            def longest_pause():
                passed_over = "closed: 1 of 2 updates in; missing: worker-0 (stuck)"
                pauses = run.coordinator.log().split("closed: deadline")
                return max(pause.count(passed_over) for pause in pauses)

            rules = (f"{side} {site.port} meta length gt 1400 drop" for side in sides)
            with run.network.rules(*rules):
                run.wait(lambda: ("stuck_worker", "worker-0") in findings(), "a finding", pause=1)
                # A round waits again at once if the worker was moving at the last deadline, so the
                # number of waits depends on timing. stuck_workers_test.cc checks the exact pauses.
                run.wait(lambda: longest_pause() >= 8, "8 rounds without a wait", pause=1)
            self.assertLess(run.wait_training(), 45)
            # The endless run uses up its shards.
            self.assertLessEqual({kind for kind, _ in findings()}, {"repeating_data"})

    def test_rounds_stop_waiting_for_a_worker_whose_transfers_hang(self):
        self.check_worker("iifname", "oifname")

    def test_rounds_stop_waiting_for_a_worker_whose_uploads_hang(self):
        self.check_worker("iifname", change=FIRST_RUN)

    def start_island(self, run, hosts):
        """Only the first node has a token, and neither has an address in its file."""
        nodes = []
        for rank, host in enumerate(hosts):
            path = Path(run.write_worker_file(rank, {"bulk": {"max_rate": "128KiB/s"}}))
            path.write_text(re.sub("coordinator: .*\n", "", path.read_text()))
            env = {"MASTER_ADDR": hosts[0].name, "DILOCO_ISLAND_SECRET": "ours"}
            if rank == 0:
                env["DILOCO_JOIN_TOKEN"] = run.invite("worker-0")
            command = [harness.WORKER, "run", "--config", os.fspath(path), *ISLAND]
            command = host.command(*command, "--node-rank", rank)
            nodes.append(run.start_program(command, host.name, env))
        run.workers[0] = nodes[0]
        return nodes

    def test_an_island_whose_collective_hangs_names_its_ranks_and_exits(self):
        for after_a_round in (True, False):
            with self.subTest(after_a_round=after_a_round), RoutedRun(change=FIRST_RUN) as run:
                hosts = run.network.add_host("first"), run.network.add_host("second")
                run.lead()
                nodes = self.start_island(run, hosts)
                if after_a_round:
                    run.wait_training()
                with run.network.black_hole(hosts[1], "tcp dport != 29500 tcp sport != 29500"):
                    self.assertEqual([node.wait(120) for node in nodes], [75, 75], nodes[0].log())
                self.assertRegex(
                    nodes[0].log(), r"has not ended after \d+ s \(ranks? [01].* in a collective"
                )


if __name__ == "__main__":
    harness.main()
