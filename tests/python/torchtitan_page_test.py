"""Runs the manual's section on torchtitan with a tiny model. Only sizes and addresses change."""

import os
import re
import shutil
import sys
from pathlib import Path
from typing import Any
from unittest import mock

from support import INTERVAL, ROOT, harness, load_file
from two_layouts import ROWS

import guide  # isort: skip

SECTION = guide.page("docs/python.md").partition("\n## torchtitan\n")[2].partition("\n## ")[0]
SIZES = {
    "from torchtitan_recipes.models.llama3 import": "from torchtitan_test import recipe as",
    "dataloader.seed": "dataloader.site",
    "seq_len=8192": "",
    "1048576": str(ROWS),
    "160B": str(2 * 2 * INTERVAL * ROWS),
    "\njoin:": f"\nsync: {{interval: {INTERVAL}}}\njoin:",
    "--ntasks-per-node=8": "--ntasks-per-node=2",
    "--nodes=8": "--nodes=1",
}
# These stand in for Slurm, and give the ranks Gloo and torchtitan_test's stand-ins for a GPU.
COMMANDS = {
    "sbatch": """
        while [[ $1 == --* ]]; do shift; done
        export SLURM_JOB_ID=7 SLURM_JOB_NAME=diloco SLURM_NTASKS=2 SLURM_CPUS_ON_NODE=2
        SLURMD_NODENAME=localhost exec bash "$@"
    """,
    "srun": """
        while [[ $1 == --* ]]; do shift; done
        SLURM_PROCID=1 SLURM_LOCALID=1 setpriv --pdeathsig KILL "$@" &
        SLURM_PROCID=0 SLURM_LOCALID=0 setpriv --pdeathsig KILL "$@" && wait $!
    """,
    "scontrol": "echo JobState=RUNNING NodeAddr=127.0.0.1",
    "python": f"""
        exec {sys.executable} -B -c '
import os, runpy, sys, torch, torchtitan_test
place = dict(rank=int(os.environ["RANK"]), world_size=int(os.environ["WORLD_SIZE"]))
store = "file://%s/store-%s-%s" % (os.getcwd(), os.environ["MASTER_PORT"], len(sys.argv))
torch.distributed.init_process_group("gloo", store, **place)
sys.path.append(os.getcwd())
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")' "$@"
    """,
}


class Page(guide.Case):
    def test_the_real_recipe_fits_the_jobs(self) -> None:
        sites: dict[str, Any] = {}
        exec(*guide.blocks("python", SECTION), sites)
        config = sites["site_a"]()
        training = config.training
        self.assertLess(config.optim.lr_scheduler.warmup_steps / training.steps, 0.02)
        self.assertTrue(jobs := re.findall(r"--nodes=(\d+) --ntasks-per-node=(\d+)", SECTION))
        for nodes, tasks in jobs:
            at_once = int(nodes) * int(tasks) * training.num_tokens_per_microbatch_per_dp_rank
            self.assertEqual(training.num_tokens_per_train_step % at_once, 0)

    def test_two_clusters_train_and_export(self) -> None:
        page = self.replaced(SECTION, SIZES)
        initial, start, invite, submit, export = guide.blocks("sh", page)
        cluster = self.enterContext(harness.Cluster())
        home, commands = Path(cluster.path("coordinator")), Path(cluster.path("bin"))
        for directory in (home, commands):
            directory.mkdir()
        for name, script in COMMANDS.items():
            (commands / name).write_text(f"#!/bin/bash\n{script}")
            (commands / name).chmod(0o755)
        paths = {
            "PATH": f"{commands}:{guide.ENV['PATH']}",
            "PYTHONPATH": f"{Path(__file__).parent}:{os.environ['PYTHONPATH']}",
        }
        self.enterContext(mock.patch.dict(guide.ENV, paths))
        for site in ("site-a", "site-b"):
            os.mkdir(cluster.path(site))
            for name in ("deploy/slurm/worker.sbatch", "worker/python/examples/titan_trainer.py"):
                shutil.copy(ROOT / name, cluster.path(site))
            Path(cluster.path(site, "sites.py")).write_text(*guide.blocks("python", page))

        self.shell(initial, cluster.path("site-a"))
        shutil.copy(cluster.path("site-a", "initial.safetensors"), home)
        (home / "run.yaml").write_text(*guide.blocks("yaml", page))
        guide.edit(home / "run.yaml", "{}", guide.on_loopback(cluster))
        plan, serve = start.splitlines()
        self.assertRegex(self.shell(plan, home), r"64 ranks +each bridge .*\(computed\)")
        self.serve(cluster, serve)
        for site in ("site-a", "site-b"):
            token = self.shell(self.replaced(invite, {"site-a": site}), home).strip()
            changes = {"...": token, "site_a": site.replace("-", "_"), "\nsbatch": "\nexec sbatch"}
            cluster.workers[site] = guide.start(cluster, site, self.replaced(submit, changes))
        for job in cluster.workers.values():
            self.assertEqual(job.wait(), 0, job.log())

        self.assertRegex(self.shell(export, home), r"(?s)run llama: finished.*site-a.*site-b")
        before, after = (
            load_file(home / name) for name in ("initial.safetensors", "model/model.safetensors")
        )
        self.assertEqual(before.keys(), after.keys())
        self.assertEqual([name for name in before if after[name].equal(before[name])], [])
