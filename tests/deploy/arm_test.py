"""The programs, cross-compiled for aarch64, work under qemu-user and agree with those for x86-64.

qemu-user keeps this machine's memory order, so it cannot show a missing barrier.
"""

import json
import os
import platform
import re
import shutil
from pathlib import Path

import pyarrow.parquet
from arm_build import ARM, ARROW, SYSROOT, TORCH, UNIT_TESTS, build
from support import ROOT, Case, harness, need_debian, sh, skip_file

# isort: split
import first_run  # support has put tests/e2e on the path.

PAGE = 65536  # A GH200's kernel has pages of this size.
QEMU = ["qemu-aarch64", "-cpu", "neoverse-n1", "-L", SYSROOT]
RECOMPUTED = "again gives the published digests"
NEOVERSE_N1 = """\
Features\t: fp asimd
CPU implementer\t: 0x41
CPU architecture: 8
CPU variant\t: 0x4
CPU part\t: 0xd0c
CPU revision\t: 1
"""


def describe_emulated_cpus() -> None:
    """qemu 7.2 would show the host's /proc/cpuinfo, on which LibTorch's cpuinfo can crash."""
    entries = (f"processor\t: {n}\n{NEOVERSE_N1}\n" for n in range(os.cpu_count()))
    (SYSROOT / "proc").mkdir(exist_ok=True)
    (SYSROOT / "proc/cpuinfo").write_text("".join(entries))


def on_arm(program: str | Path, *arguments: str | Path, page: int = PAGE) -> list[str | Path]:
    return [*QEMU, "-p", str(page), ARM / "bin" / Path(program).name, *arguments]


def bulk_loops() -> dict[str, str]:
    """Returns the assembly of the codecs' and the outer step's loops, by function."""
    libraries = [*ARM.glob("common/tensor/*.a"), *ARM.glob("coordinator/aggregate/*.a")]
    listing = sh("aarch64-conda-linux-gnu-objdump", "-dC", "--no-show-raw-insn", *libraries)
    functions = re.findall(r"(?m)^\w+ <(.*)>:\n((?:.+\n)+)", listing)
    # fp16's loops are inlined into the codec's table. NEON has no gather for LookUp.
    loop = re.compile(r"(?<!LookUp)Portable\(|::portable::|Fp16Paths.*CpuPath")
    return {name: code for name, code in functions if loop.search(name)}


class MixedCluster(harness.Cluster):
    def start_program(self, command, name, env=None):
        if name in ("coordinator", "worker-0"):
            # With larger pages, qemu 7.2 fails system calls on a library's .bss, as gRPC makes.
            command = on_arm(*command, page=4096)
        return super().start_program(command, name, env)


class Arm(Case):
    def test_a_run_with_both_architectures_verifies_on_x86(self):
        patient = {"join": {"lease": "10m"}}
        with MixedCluster(rounds=3, change=first_run.settings(patient)) as cluster:
            first_run.check(cluster)
            cluster.start_all()
            cluster.finish()
            records = [event["record"] for event in cluster.journal_records()]
            members = [len(r["round_closed"]["members"]) for r in records if "round_closed" in r]
            self.assertEqual(members, [2] * 3 * first_run.FRAGMENTS)
            report = sh(harness.CTL, "verify", "--json", cluster.path("state"))
            self.assertEqual(report.count(RECOMPUTED), first_run.FRAGMENTS, report)
            mixed = self.final_loss(cluster)
        # Verifying says nothing of the Arm worker's gradients. Kernels differ in their rounding.
        with harness.Cluster(rounds=3, change=first_run.settings(patient)) as cluster:
            cluster.start_all()
            cluster.finish()
            native = self.final_loss(cluster)
        print(f"final loss: {mixed} with Arm, {native} without")
        self.assertAlmostEqual(mixed / native, 1, delta=0.005)

    def final_loss(self, cluster: harness.Cluster) -> float:
        done = cluster.ctl("export", "--out", cluster.path("model"))
        self.assertEqual(done.returncode, 0, done.stderr)
        flags = ["--model", cluster.path("model"), "--data", Path(harness.data_dir(), "valid.bin")]
        return json.loads(sh(harness.WORKER, "eval", *flags, "--json"))["loss"]

    def test_stored_x86_runs_verify_on_arm(self):
        runs = shutil.copytree(ROOT / "tests/golden/runs", self.dir / "runs")
        for archive in runs.glob("*/*/directories.zip"):
            shutil.unpack_archive(archive, archive.parent)
        states = sorted(runs.glob("*/*/state"))  # A run in an object store has none.
        self.assertGreaterEqual(len(states), 14)
        for state in states:
            with self.subTest(state.relative_to(runs)):
                report = sh(*on_arm(harness.CTL, "verify", "--json", state))
                self.assertIn(RECOMPUTED, report)
                self.assertEqual(report, sh(harness.CTL, "verify", "--json", state))

    def test_the_codecs_and_the_outer_step_give_the_golden_bits(self):
        # The other unit tests would take many minutes here.
        files = "[#golden_codec_test],[#golden_fold_test],[#trimmed_mean_test]"
        for program in UNIT_TESTS:
            with self.subTest(program):
                self.assertIn("All tests passed", sh(*on_arm(program, "-#", files)))

    def test_the_codecs_and_the_outer_step_vectorise(self):
        loops = bulk_loops()
        for part in ("Fp16", "Bf16", "int8_codec", "int4", "e3m0", "topk", "FoldBlocks", "Apply"):
            self.assertTrue(any(part in name for name in loops), part)
        for name, code in loops.items():
            with self.subTest(name):
                vector = set(re.findall(r"\t(\w+)\tv\d+\.\d", code)) - {"mov", "movi", "dup"}
                scalar = set(re.findall(r"\t(fadd|fmul|fcvt)\t[sd]\d", code))
                self.assertTrue(vector)
                if "int2_codec" in name and "DecodePortable" in name:
                    # This loop multiplies only each block's scale, and adds to every value.
                    self.assertIn("fadd", vector)
                    scalar.discard("fmul")
                # The end of an array is done value by value, but no operation only that way.
                for operation in scalar:
                    self.assertTrue(any(v.startswith(operation) for v in vector), operation)

    def test_the_text_plugins_give_the_same_tokens(self):
        text = Path(harness.data_dir(), "text.txt")
        table, model = self.dir / "text.parquet", self.dir / "tokenizer.model"
        lines = [f"{line} \u00f6 \u5927" for line in text.read_text().splitlines()[:200]]
        pyarrow.parquet.write_table(pyarrow.table({"text": lines}), table)
        sh(harness.WORKER, "train-tokenizer", "--in", text, "--out", model)
        command = [harness.WORKER, "tokenize", "--in", table, "--tokenizer", model, "--out"]
        sh(*command, self.dir / "x86")
        sh(*on_arm(*command, self.dir / "arm"))
        sh("diff", "-r", self.dir / "x86", self.dir / "arm")

    def test_segments_suit_large_pages_also_after_patchelf(self):
        # As in a package, the compiler's libstdc++ lies beside the program. Debian's is too old.
        for directory in ("bin", "lib/diloco"):
            (self.dir / directory).mkdir(parents=True)
        runtime = sh("aarch64-conda-linux-gnu-g++", "-print-file-name=libstdc++.so.6")
        shutil.copy(runtime, self.dir / "lib/diloco")
        patched = shutil.copy(ARM / "bin/dilococtl", self.dir / "bin")
        sh("patchelf", "--force-rpath", "--set-rpath", "$ORIGIN/../lib/diloco", patched)
        sh(*QEMU, "-p", str(PAGE), patched, "--version")
        libraries = [*TORCH.glob("torch/lib/*.so*"), *ARROW.glob("lib/lib*.so.*")]
        for file in [patched, *ARM.glob("bin/*diloco*"), *libraries]:
            segments = re.findall(r"LOAD +(\w+) (\w+)", sh("readelf", "-lW", file))
            shifts = {(int(address, 16) - int(offset, 16)) % PAGE for offset, address in segments}
            self.assertEqual(shifts, {0}, file)


if __name__ == "__main__":
    if platform.machine() != "x86_64":
        skip_file("this test compares aarch64 with an x86-64 host")
    need_debian("patchelf", "qemu-user")
    build()
    describe_emulated_cpus()
    harness.main()
