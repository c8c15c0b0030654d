"""What the journal of a run must say whatever happened to it. Used by
network_test.py and chaos_test.py."""
import collections


def fragment_of(record):
    return int(record.get("fragment", 0))


def closed_rounds(cluster):
    """The records of closed rounds, in order."""
    return [event["record"]["round_closed"] for event in cluster.journal_records()
            if "round_closed" in event["record"]]


def check(test, cluster):
    """The divisor is always what was accepted, no update counts twice, and
    versions only grow."""
    committed = {}
    folded = collections.Counter()
    by_round = {}
    published = {}
    newest = collections.Counter()
    events = cluster.journal_records()
    fragments = {fragment_of(event["record"].get("round_opened", {}))
                 for event in events}
    for event in events:
        record = event["record"]
        if "update_committed" in record:
            update = record["update_committed"]
            key = (update["worker"], fragment_of(update), int(update["round"]))
            test.assertNotIn(key, committed)
            committed[key] = update["value"]
        elif "update_withdrawn" in record:
            withdrawn = record["update_withdrawn"]
            number = int(withdrawn["round"])
            for fragment in fragments:
                if (fragment, number) not in by_round:
                    committed.pop((withdrawn["worker"], fragment, number), None)
        elif "round_closed" in record:
            closed = record["round_closed"]
            fragment = fragment_of(closed)
            number = int(closed["round"])
            names = [member["worker"] for member in closed.get("members", [])]
            test.assertEqual(names, sorted(set(names)))
            for member in closed.get("members", []):
                value = committed[member["worker"], fragment, number]
                test.assertEqual(member["digest"], value["digest"])
                test.assertEqual(member["tokens"], value["tokens"])
                folded[fragment] += int(member["tokens"])
            by_round[fragment, number] = folded[fragment]
        elif "version_published" in record:
            version = record["version_published"]
            fragment = fragment_of(version)
            published[fragment] = by_round[fragment, int(version["round"])]
            test.assertEqual(int(version["folded_tokens"]),
                             sum(published.values()) // len(fragments))
            test.assertEqual(int(version["version"]), newest[fragment] + 1)
            newest[fragment] += 1
