#!/usr/bin/env python3
"""Generates the Grafana dashboards with grafana-foundation-sdk."""

import argparse
import json
from pathlib import Path

from grafana_foundation_sdk.builders import common, dashboard, prometheus, stat, timeseries
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as style
from grafana_foundation_sdk.models import dashboard as model

Panel = stat.Panel | timeseries.Panel

SOURCE = style.DataSourceRef(type_val="prometheus", uid="${datasource}")
JOB = 'job="diloco-coordinator"'
WORKER = 'worker=~"$worker"'
RUN_INFO = f'diloco_coordinator_run_info{{{JOB},run="$run"}}'
# Under Helm, the leader and its standby share an instance and differ in their pod.
SAME_PROCESS = "on (instance, pod)"
# A replaced leader may still answer for a moment, but its epoch is lower.
LEADER = f"topk(1, diloco_coordinator_epoch{{{JOB}}} and {SAME_PROCESS} {RUN_INFO})"
# A curve is drawn through a takeover or a restart, but not through a longer outage.
LONGEST_BRIDGED_GAP_MS = 5 * 60 * 1000


def select(name: str, *matchers: str) -> str:
    return f"{name}{{{','.join([JOB, *matchers])}}}"


def aggregated(operator: str, by: str, query: str) -> str:
    return f"{operator} by ({by}) ({query})" if by else f"{operator}({query})"


def of_leader(query: str, by: str = "") -> str:
    """The leader's values. Only the labels `by` remain, so a failover starts no new curve."""
    return aggregated("max", by, f"{query} and {SAME_PROCESS} {LEADER}")


def of_all_leaders(query: str, window: str, by: str = "") -> str:
    """Adds up a query over `window` for all coordinators that served the run in that time."""
    return aggregated("sum", by, f"{query} and {SAME_PROCESS} last_over_time({RUN_INFO}[{window}])")


def series(name: str, *matchers: str, by: str = "") -> str:
    return of_leader(select(name, *matchers), by)


def run(name: str, *matchers: str, by: str = "") -> str:
    return series(f"diloco_coordinator_{name}", *matchers, by=by)


def each_worker(name: str, *matchers: str) -> str:
    return run(f"worker_{name}", *matchers, by="worker")


def worker(name: str, *matchers: str) -> str:
    return each_worker(name, WORKER, *matchers)


def rate(name: str, *matchers: str, by: str = "", window: str = "$__rate_interval") -> str:
    counter = select(f"diloco_coordinator_{name}", *matchers)
    return of_all_leaders(f"rate({counter}[{window}])", window, by)


def hourly(name: str, by: str) -> str:
    return of_all_leaders(f"increase({select(f'diloco_coordinator_{name}')}[1h])", "1h", by)


def number(title: str, unit: str, query: str) -> stat.Panel:
    """The current value of one series."""
    return (
        stat.Panel()
        .title(title)
        .unit(unit)
        .datasource(SOURCE)
        .span(4)
        .height(4)
        .no_value("-")
        .color_mode(style.BigValueColorMode.NONE)
        .graph_mode(style.BigValueGraphMode.NONE)
        .reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]))
        .with_target(prometheus.Dataquery().ref_id("A").expr(query).instant())
    )


def label(title: str, name: str, query: str) -> stat.Panel:
    """The current value of one series' label."""
    target = prometheus.Dataquery().ref_id("A").expr(query).instant()
    return (
        number(title, "none", query)
        .text_mode(style.BigValueTextMode.NAME)
        .targets([target.legend_format("{{" + name + "}}")])
    )


def graph(title: str, unit: str, queries: dict[str, str], about: str = "") -> timeseries.Panel:
    """A time series panel. The keys of `queries` are the legends."""
    legend = (
        common.VizLegendOptions()
        .show_legend(True)
        .display_mode(style.LegendDisplayMode.LIST)
        .placement(style.LegendPlacement.BOTTOM)
    )
    tooltip = (
        common.VizTooltipOptions()
        .mode(style.TooltipDisplayMode.MULTI)
        .sort(style.SortOrder.DESCENDING)
    )
    panel = (
        timeseries.Panel()
        .title(title)
        .description(about)
        .unit(unit)
        .datasource(SOURCE)
        .span(8)
        .height(8)
        .legend(legend)
        .tooltip(tooltip)
        .span_nulls(LONGEST_BRIDGED_GAP_MS)
    )
    for index, (name, query) in enumerate(queries.items()):
        target = prometheus.Dataquery().ref_id(chr(ord("A") + index))
        panel.with_target(target.expr(query).legend_format(name).range())
    return panel if unit == "none" else panel.min(0)


def stacked(title: str, unit: str, queries: dict[str, str], about: str = "") -> timeseries.Panel:
    stacking = common.StackingConfig().mode(style.StackingMode.NORMAL)
    return graph(title, unit, queries, about).fill_opacity(60).stacking(stacking)


def by_worker(title: str, unit: str, query: str, about: str = "") -> timeseries.Panel:
    return graph(title, unit, {"{{worker}}": query}, about)


def holdup(*matchers: str) -> timeseries.Panel:
    share = of_all_leaders(select("worker:diloco_holdup_seconds:rate1h", *matchers), "1h", "worker")
    about = "Share of the last hour for which rounds with half of their updates waited for it."
    return by_worker("Kept others waiting (top 10)", "percentunit", f"topk(10, {share})", about)


def sync_phase(phase: str, about: str = "") -> timeseries.Panel:
    query = worker("sync_phase_seconds", f'phase="{phase}"')
    return by_worker(phase.capitalize(), "s", query, about).span(6)


def site_losses(which: str) -> timeseries.Panel:
    query = run("site_validation_loss", f'which="{which}"', by="worker")
    about = "Only sites with private text, or with a Python loop that validates, have this loss."
    return by_worker(f"Validation loss at each site: {which}", "none", query, about)


def run_rows() -> dict[str, list[Panel]]:
    activity = rate("worker_activity_seconds_total", by="activity", window="15m")
    learning_rate = f"avg({each_worker('learning_rate')})"
    workers = run("workers", 'state=~"active|lost"', by="state")
    return {
        "Now": [
            label("Phase", "phase", f"{run('phase', by='phase')} == 1"),
            number("Training loss", "none", run("train_loss")).decimals(3),
            number("Progress", "percentunit", run("progress_ratio")),
            number("Time left", "s", run("remaining_seconds")),
            number("Compute utilisation", "percentunit", run("utilisation_ratio")),
            number("Active workers", "none", f"sum({each_worker('up')})"),
        ],
        "Is the model learning?": [
            graph(
                "Loss",
                "none",
                {
                    "training": run("train_loss"),
                    "evaluation": run("eval_loss"),
                    "evaluation: {{set}}": run("eval_set_loss", by="set"),
                },
            ),
            graph("Pseudo-gradient norm", "none", {"mean": run("pseudogradient_norm")}),
            graph("Inner learning rate", "sci", {"mean": learning_rate}),
        ],
        "Is the model better on each site's own data?": [
            site_losses("newest"),
            site_losses("best"),
            site_losses("first"),
        ],
        "Are the accelerators busy?": [
            graph(
                "Tokens per second",
                "short",
                {
                    "achieved": run("tokens_per_second"),
                    "if workers never waited": f"sum({each_worker('tokens_per_second')})",
                },
            ),
            stacked(
                "Where the workers' time goes",
                "percentunit",
                {"{{activity}}": f"{activity} / scalar(sum({activity}))"},
                "Mean over 15 minutes.",
            ),
            graph(
                "MFU",
                "percentunit",
                {
                    "during inner steps": f"avg({each_worker('mfu_ratio')})",
                    "overall": series("instance:diloco_effective_mfu_ratio:avg"),
                },
                "Mean over the workers. The overall figure includes transfers and waiting.",
            ),
        ],
        "What holds up the rounds?": [
            stacked(
                "Phases of a round",
                "s",
                {"{{phase}}": run("round_phase_seconds", by="phase")},
                "A long wait for the other updates points to a straggler.",
            ),
            holdup(),
            stacked("Workers", "short", {"{{state}}": workers}),
        ],
    }


def worker_rows() -> dict[str, list[Panel]]:
    memory = f"{worker('device_memory_bytes')} / {worker('device_memory_capacity_bytes')}"
    return {
        "Health": [
            by_worker("Reachable", "bool_yes_no", worker("up")).span(6),
            by_worker("Heartbeat age", "s", worker("heartbeat_age_seconds")).span(6),
            holdup(WORKER).span(6),
            by_worker("Peak device memory", "percentunit", memory).span(6),
        ],
        "Speed": [
            by_worker("Tokens per second during inner steps", "short", worker("tokens_per_second")),
            by_worker("Compute utilisation", "percentunit", worker("utilisation_ratio")),
            by_worker("MFU during inner steps", "percentunit", worker("mfu_ratio")),
        ],
        "Synchronisation": [
            sync_phase("encode"),
            sync_phase("upload"),
            sync_phase("download", "Only the part that inner steps did not hide."),
            sync_phase("apply"),
        ],
        "Training": [
            by_worker("Loss", "none", worker("loss")).span(6),
            by_worker("Gradient norm", "none", worker("grad_norm")).span(6),
            by_worker("Pseudo-gradient norm", "none", worker("pseudogradient_norm")).span(6),
            by_worker("Skipped steps", "short", worker("skipped_steps")).span(6),
        ],
    }


def coordinator_rows() -> dict[str, list[Panel]]:
    outer_step = run("round_phase_seconds", 'phase="outer_step"')
    calls = rate("grpc_handled_total", by="code")
    compression = run("compression_ratio", by="direction")
    cores = of_leader(f"rate({select('process_cpu_seconds_total')}[$__rate_interval])")
    expiry = f"{run('certificate_expiry_timestamp_seconds')} - time()"
    files = f"{series('process_open_fds')} / {series('process_max_fds')}"
    return {
        "Now": [
            label("Build", "version", series("diloco_build_info", by="version")),
            number("Uptime", "s", f"time() - {series('process_start_time_seconds')}"),
            number("Restarts", "none", f"{run('epoch')} - 1"),
            number("Model age", "s", f"time() - {run('last_outer_step_timestamp_seconds')}"),
            number("Disk headroom", "decbytes", series("instance:diloco_disk_headroom:bytes")),
            number("Certificate expires in", "s", expiry).description("Blank without TLS."),
        ],
        "Rounds": [
            graph("Rounds per hour", "short", {"{{result}}": hourly("rounds_total", "result")}),
            graph("Updates per hour", "short", {"{{result}}": hourly("updates_total", "result")}),
            graph("Outer step", "s", {"latest": outer_step}),
        ],
        "Network": [
            graph(
                "Traffic",
                "Bps",
                {way: rate(f"{way}_bytes_total") for way in ("received", "sent")},
            ),
            graph("Compression against fp32", "short", {"{{direction}}": compression}),
            graph("gRPC calls", "reqps", {"{{code}}": calls}),
        ],
        "The leader's machine": [
            graph(
                "Disk",
                "decbytes",
                {kind: run(f"disk_{kind}_bytes") for kind in ("free", "required")},
            ).span(6),
            graph("CPU", "short", {"cores": cores}).span(6),
            graph("Memory", "bytes", {"resident": series("process_resident_memory_bytes")}).span(6),
            graph("Open files", "percentunit", {"of the limit": files}).span(6),
        ],
    }


def store_rows() -> dict[str, list[Panel]]:
    def tasks(result: str) -> str:
        return rate("tasks_total", f'result="{result}"', by="kind, by")

    def of_all(name: str) -> dict[str, str]:
        others = select("instance:diloco_store_run:info", 'run!="$run"')
        query = f"{select(f'diloco_coordinator_{name}')} unless on (instance) {others}"
        return {"{{instance}} {{pod}}": query}

    everyone = "The run's coordinators, and any standby that has not named its run."
    return {
        "Now": [
            number("Aggregators", "none", run("aggregators")).span(8),
            number("Tasks waiting", "none", run("tasks_waiting")).span(8),
            number("Standby present", "bool_yes_no", run("standby_present")).span(8),
        ],
        "Do the aggregators keep up?": [
            graph("Aggregators", "short", {"connected": run("aggregators")}),
            graph("Tasks waiting", "short", {"waiting": run("tasks_waiting")}),
            stacked("Tasks done", "ops", {"{{kind}} by {{by}}": tasks("done")}),
        ],
        "Failures": [
            graph("Tasks failed", "ops", {"{{kind}} by {{by}}": tasks("failed")}),
            graph("Tasks reissued", "ops", {"lost or slow": rate("tasks_reissued_total")}),
            graph(
                "Store errors",
                "reqps",
                {"failed": rate("store_errors_total")},
                "Only the coordinator's own requests.",
            ),
        ],
        "Who leads?": [
            graph("Leading", "bool_yes_no", of_all("leader"), everyone).span(12),
            graph("Leader's silence", "s", of_all("leader_silence_seconds"), everyone).span(12),
        ],
    }


def variable(name: str, title: str, query: str) -> dashboard.QueryVariable:
    return (
        dashboard.QueryVariable(name)
        .label(title)
        .datasource(SOURCE)
        .query(query)
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(model.VariableSort.ALPHABETICAL_ASC)
    )


def board(name: str, rows: dict[str, list[Panel]]) -> dashboard.Dashboard:
    siblings = (
        dashboard.DashboardLink("DiLoCo")
        .type(model.DashboardLinkType.DASHBOARDS)
        .tags(["diloco"])
        .include_vars(True)
        .keep_time(True)
    )
    builder = (
        dashboard.Dashboard(f"DiLoCo {name}")
        .uid(f"diloco-{name}")
        .tags(["diloco"])
        .time("now-6h", "now")
        .refresh("30s")
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .link(siblings)
        .with_variable(
            dashboard.DatasourceVariable("datasource").label("Source").type("prometheus")
        )
        .with_variable(variable("run", "Run", "label_values(diloco_coordinator_run_info, run)"))
    )
    for row, (title, panels) in enumerate(rows.items(), 1):
        builder.with_row(dashboard.Row(title).id(100 * row))
        for panel_id, panel in enumerate(panels, 100 * row + 1):
            builder.with_panel(panel.id(panel_id))
    return builder


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=Path(__file__).parent / "dashboards")
    out = parser.parse_args().out
    out.mkdir(parents=True, exist_ok=True)
    # label_values takes no join, so this lists the run's workers in the time range by a query.
    seen = f"last_over_time({select('diloco_coordinator_worker_up')}[$__range])"
    workers = (
        variable("worker", "Workers", f"query_result({of_all_leaders(seen, '$__range', 'worker')})")
        .regex('/worker="([^"]+)"/')
        .multi(True)
        .include_all(True)
        .all_value(".+")
        .current(model.VariableOption(text="All", value="$__all"))
    )
    boards = {
        "run": board("run", run_rows()),
        "workers": board("workers", worker_rows()).with_variable(workers),
        "coordinator": board("coordinator", coordinator_rows()),
        "store": board("store", store_rows()),
    }
    for name, builder in boards.items():
        built = json.loads(JSONEncoder().encode(builder.build()))
        for link in built["links"]:
            del link["placement"]  # The SDK's only value keeps a link out of the top bar.
        text = json.dumps(built, sort_keys=True, indent=1)
        (out / f"{name}.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
