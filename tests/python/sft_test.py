"""`python -m diloco.sft` and the commands of docs/fine-tuning.md, on tiny models.

DILOCO_SFT_MODEL names a downloaded copy of the guide's model, which must learn both sites' facts.
"""

import contextlib
import io
import json
import os
import re
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from support import Run, harness

from diloco.sft import __main__ as sft

import guide
import stored_run
import transformers
import yaml
from accelerate import FullyShardedDataParallelPlugin
from sft_support import (
    FAMILIES,
    TEMPLATE,
    Case,
    chat,
    command,
    serve,
    tiny,
    train_sites,
    without_overlap,
    write_rows,
)
from transformers import AutoModelForCausalLM, AutoTokenizer

PAGE = guide.page("docs/fine-tuning.md")
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
FACTS = {
    "a": {"Where is the key?": "In room 12.", "Which ship sails first?": "The Green Heron."},
    "b": {"What is the gate code?": "It is 7419.", "When is the audit?": "On the third of May."},
}


class Sft(Case):
    def prepare(self, run: Run, page: str) -> None:
        for machine in (".", *FACTS):
            os.makedirs(run.path(machine), exist_ok=True)
            Path(run.path(machine, "sft.yaml")).write_text(*guide.blocks("yaml", page))
        for site, facts in FACTS.items():
            write_rows(run.path(site, "chats.jsonl"), [chat(*fact) for fact in facts.items()] * 8)

    def invite(self, run: Run) -> str:
        _, coordinator, invite = guide.blocks("sh", PAGE)[0].splitlines()
        serve(run, coordinator)
        return self.shell(invite, run.dir).strip()

    def check_export(self, run: Run, base: str) -> Any:
        """The export computes what each site's model does, and has learnt from both."""
        export, version = Path(run.path("export", "latest")), run.history()[-1].version
        run.wait(lambda: export.resolve().name.endswith(str(version)), "the final export")
        paths = base, export, *(run.path(site, "model") for site in FACTS)
        initial, final, *own = (
            AutoModelForCausalLM.from_pretrained(path, dtype=torch.float32) for path in paths
        )
        tokenizer = AutoTokenizer.from_pretrained(export)
        for model, facts in zip(own, FACTS.values(), strict=True):
            turns = chat(*next(iter(facts.items())))["messages"]
            ids = tokenizer.apply_chat_template(turns, return_tensors="pt")["input_ids"]
            labels = ids.where(torch.arange(ids.numel()) >= ids.numel() - 7, -100)
            torch.testing.assert_close(final(ids).logits, model(ids).logits, rtol=0, atol=0)
            self.assertLess(final(ids, labels=labels).loss, initial(ids, labels=labels).loss)
        end = sft.templates.get_chat_template_end_of_turn_token_id(tokenizer)
        for path in paths[1:]:
            ends = transformers.GenerationConfig.from_pretrained(path).eos_token_id
            self.assertIn(end, ends if isinstance(ends, list) else [ends])
        return final, tokenizer

    def test_the_guide_with_a_killed_site_and_torchrun(self) -> None:
        run, is_real = self.home, "DILOCO_SFT_MODEL" in os.environ
        base = os.environ.get("DILOCO_SFT_MODEL") or tiny(run.path("base"))
        self.prepare(run, self.replaced(PAGE, {MODEL: base}))
        coordinator, site, _ = guide.blocks("sh", PAGE)
        self.shell(self.replaced(coordinator.splitlines()[0], {"1600": "32"}), run.dir)
        site = self.replaced(site, {"...": self.invite(run)})
        torchrun = "python -m torch.distributed.run --nproc-per-node 2 --master-addr 127.0.0.1"
        launchers = {"a": "python", "b": f"{torchrun} --master-port {harness.free_port()}"}

        def start(name: str) -> None:
            command = site if is_real else self.replaced(site, {" python": f" {launchers[name]}"})
            run.workers[name] = guide.start(run, name, f"exec env DILOCO_NAME={name} {command}")

        tokens = run.status()["train_tokens"]
        if not is_real:  # A tiny model could otherwise finish before the kill.
            run.must("set", "train.tokens", "1B")
        for name in FACTS:
            start(name)
        run.wait(lambda: run.folded() >= tokens / 4, "a quarter of the run", 1800, pause=1)
        run.workers["a"].kill()
        if not is_real:
            run.must("set", "train.tokens", str(run.folded() + tokens))
        start("a")
        for worker in run.workers.values():
            self.assertEqual(worker.wait(1800), 0, worker.log())
        self.assertRegex(run.workers["a"].log(), "resumed at .* the place in the data")
        model, tokenizer = self.check_export(run, base)
        for question, answer in (FACTS["a"] | FACTS["b"]).items() if is_real else ():
            ask = transformers.pipeline("text-generation", model, tokenizer=tokenizer)
            (reply,) = ask(chat(question)["messages"], do_sample=False, max_new_tokens=20)
            self.assertEqual(reply["generated_text"][-1]["content"], answer)

    def test_a_stored_run_resumes(self) -> None:
        source = stored_run.RUNS / "67feca20/sft"
        expected = json.loads((source / "expected.json").read_text())
        with stored_run.open_run(source) as run:
            run.start_coordinator()
            digests = [fragment["digest"] for fragment in run.status()["rounds"]]
            self.assertEqual(digests, expected["stored_digests"])
            rows = {joined["data_digest"] for joined in run.records("worker_joined")}
            self.assertEqual(len(rows), 2)
            sites = [run.start_worker(number) for number in range(run.count)]
            run.finish()
            for site in sites:
                self.assertRegex(site.log(), "resumed at .* the place in the data")
            self.assertEqual({one["data_digest"] for one in run.records("worker_joined")}, rows)
            self.assertAlmostEqual(run.final_loss() / expected["final_loss"], 1, delta=0.005)

    def test_each_family_in_full_and_with_lora(self) -> None:
        def command(run: Run, machine: str, line: str, token: str = "") -> None:
            os.chdir(run.path(machine))
            os.environ.update(DILOCO_JOIN_TOKEN=token, DILOCO_NAME=machine)
            sys.exit(sft.main(line.partition("diloco.sft")[2].split()))

        coordinator, site, _ = guide.blocks("sh", PAGE)
        site += "--test_split_size 0.2 --eval_strategy steps --eval_steps 4 --disable_tqdm true"
        for family, lora in ((name, lora) for name in FAMILIES for lora in (False, True)):
            with self.subTest(family, lora=lora), Run() as run:
                base = tiny(run.path("base"), family)
                changes = {MODEL: base, "max_steps: 60": "num_train_epochs: 3"}
                changes["use_peft: true"] = f"use_peft: {lora}"
                self.prepare(run, self.replaced(PAGE, changes))
                texts = [{"text": f"{q}>{a}\x04"} for q, a in FACTS["b"].items()]
                write_rows(run.path("b", "chats.jsonl"), texts * 8)
                run.fork(command, run, ".", coordinator.splitlines()[0] + " --examples 24")
                run.join_forks()
                token = self.invite(run)
                for name in FACTS:
                    run.fork(command, run, name, site, token)
                run.join_forks()
                self.check_export(run, base)
                self.assertEqual(run.status()["train_tokens"], 3 * 24)
                self.assertIsNotNone(run.history()[-1].validation_loss)

    def test_the_guide_extends_a_finished_run_with_a_new_schedule(self) -> None:
        def site(name: str) -> None:
            with open(run.path(name, "log"), "w") as log, contextlib.redirect_stderr(log):
                command(run, name, f"{flags} --dataset_name chats.jsonl")

        run = self.home
        flags = f"--model_name_or_path {tiny(run.path('base'))} --max_steps 4 --logging_steps 1"
        flags += " --learning_rate 0.001 --per_device_train_batch_size 2"
        rows = {"a": [chat("q", "a")] * 12, "b": [chat("r", "b")] * 4}
        train_sites(run, rows, flags, "--examples 16")
        extend = self.replaced(guide.blocks("sh", PAGE)[2], {"90 steps": "10 steps"})
        self.shell(extend, run.dir)
        for name in rows:
            run.fork(site, name)
        run.join_forks()
        self.assertEqual(run.folded(), 10 * 2 * 2)  # Steps, sites and the recipe's batch.
        for name in rows:
            rates = re.findall(r"'learning_rate': '(.*?)'", Path(run.path(name, "log")).read_text())
            self.assertEqual(len(rates), 6)
            self.assertGreater(float(rates[0]), 0.0005)

    def without_a_run(self, rows: list[Any], *flags: str) -> tuple[int, str, mock.Mock]:
        write_rows("rows.jsonl", rows)
        out = io.StringIO()
        with mock.patch.object(sft, "train") as train, contextlib.redirect_stderr(out):
            code = sft.main([*flags, "--dataset_name", "rows.jsonl"])
        return code, out.getvalue(), train

    def test_the_loss_covers_all_of_the_assistants_turns(self) -> None:
        flags = "--model_name_or_path", tiny("base")
        *_, train = self.without_a_run([chat("q", "one", "r", "two")], *flags)
        labels = train.call_args.args[0].train_dataset[0]["labels"]
        self.assertEqual(bytes(label for label in labels if label >= 0), b"one\x04two\x04")

    def test_kernels_from_the_hub_need_to_be_asked_for(self) -> None:
        self.enterContext(mock.patch.dict(os.environ))
        flags = ["--model_name_or_path", tiny("base")]
        model = transformers.PreTrainedModel
        for variable, more, wanted in (
            (None, [], False),
            ("1", [], True),
            (None, ["--model_init_kwargs", '{"use_kernels": true}'], True),
        ):
            os.environ.pop("USE_HUB_KERNELS", None)
            os.environ.update({"USE_HUB_KERNELS": variable} if variable else {})
            with mock.patch.object(model, "set_use_kernels") as use:
                code, output, _ = self.without_a_run([chat("q", "a")], *flags, *more)
                self.assertEqual((code, use.call_args_list[0].args[0]), (0, wanted), output)

        # An attention kernel that the user names is allowed, and brings no others with it.
        os.environ.pop("USE_HUB_KERNELS", None)
        options = {"attn_implementation": "kernels-community/flash-attn2"}
        sft._limit_hub_kernels(options)
        self.assertNotIn("USE_HUB_KERNELS", os.environ)
        self.assertIs(options["use_kernels"], False)

    def test_an_old_driver_stops_a_site_that_has_not_chosen_its_cpu(self) -> None:
        env = harness.fake_driver(12080) | {"PYTHONPATH": guide.ENV["PYTHONPATH"]}
        for flags, words in (
            ([], "driver to 580.*--use_cpu"),
            (["--bf16=true"], "driver to 580"),
            (["--tf32=true"], "driver to 580"),
            (["--use_cpu"], "give --model"),
        ):
            done = harness.run([sys.executable, "-m", "diloco.sft", *flags], env=env)
            self.assertEqual(done.returncode, 1, done.stderr)
            self.assertRegex(done.stderr, f"diloco.sft: .*{words}")
            self.assertTrue(harness.one_line(done.stderr), done.stderr)

    def test_a_prompt_beside_the_messages_is_ignored(self) -> None:
        flags = "--model_name_or_path", tiny("base")
        code, output, _ = self.without_a_run([chat("q", "a") | {"prompt": "q"}], *flags)
        self.assertEqual(code, 0, output)

    def test_dropped_rows_are_refused_until_the_user_accepts_them(self) -> None:
        rows = [chat("q", "a"), chat("a long question", "a"), chat("r", "b")]
        for flags in ("", "--packing", "--dataset_streaming --max_steps 1"):
            said = self.refusal(rows, f"--max_length 8 {flags}")
            self.assertRegex(said, r"1 of 3 rows have no answer.*\(rows 2\)\n.*--accept_rows cut")
            said = self.report(rows, f"--max_length 8 {flags} --accept_rows cut")
            self.assertIn("3 training rows, and dropped 1", said)

    def refusal(self, rows: list[Any], flags: str) -> str:
        """Returns the message of a site that ends before joining."""
        given = f"--model_name_or_path {tiny('base')} {flags}"
        code, output, train = self.without_a_run(rows, *given.split())
        self.assertEqual((code, train.called), (1, False))
        return output

    def report(self, rows: list[Any], flags: str = "", template: str = TEMPLATE) -> str:
        """Returns the log of a site that gets as far as joining."""
        write_rows("rows.jsonl", rows)
        given = f"--model_name_or_path {tiny('base', template=template)} --dataset_name rows.jsonl"
        with mock.patch.object(sft, "train"), self.assertLogs("diloco", "INFO") as logs:
            self.assertEqual(sft.main(f"{given} {flags}".split()), 0)
        return "\n".join(logs.output)

    def test_a_site_shows_its_files_its_rows_and_one_escaped_row(self) -> None:
        said = self.report([chat("q\x1b", "one\n", "r", "two")] * 2)
        self.assertRegex(said, "train files: .*rows.jsonl'\n.*read 2 training rows, and dropped 0")
        self.assertRegex(said.replace(" ", ""), r"q\\x1b>\[\[one\\n\\x04\]\]r>\[\[two")
        self.assertNotIn("WARNING", said)

    def test_text_that_is_left_out_is_refused(self) -> None:
        good, thought = chat("q", "a"), chat("q", "a")
        thought["messages"][1]["reasoning_content"] = "because"
        for row, flags, words in (
            (chat("q", "a", "r", "b"), "--max_length 5", "lose part"),
            (chat("q", " "), "", "an empty answer"),
            (chat("q", " "), "--test_split_size 0.1", "an empty answer"),
            ({"messages": [*good["messages"], {"role": "bot", "content": "b"}]}, "", "role"),
            (thought, "", "the chat template leaves out"),
        ):
            said = self.refusal([good] * 5 + [row], flags)
            self.assertRegex(said, rf"{words}.*\(rows 6\)")
            self.report([good] * 5 + [row], f"{flags} {said[said.rindex('--accept_rows') :]}")

    def test_a_tool_call_needs_a_template_that_prints_it(self) -> None:
        row = chat("The forecast?", "", "sunny", "The forecast is good.")
        row["messages"][1]["tool_calls"] = [{"function": {"name": "forecast", "arguments": "{}"}}]
        code, output, _ = self.without_a_run([row], "--model_name_or_path", tiny("plain"))
        self.assertEqual(code, 1)
        self.assertIn("row 1 calls the tool 'forecast'", output)
        template = TEMPLATE.replace("\x04", "{{ turn.tool_calls or '' }}\x04")
        self.assertNotIn("WARNING", self.report([row], template=template))
        row["messages"][1]["tool_calls"] *= 2
        row["completion"] = "a spare column"
        first = tiny("first", template=template.replace("or ''", "and turn.tool_calls[0] or ''"))
        self.assertIn("calls the tool", self.without_a_run([row], "--model_name_or_path", first)[1])
        row["messages"][1]["content"] = "forecast() forecast()"
        self.assertNotIn("WARNING", self.report([row], "--output_dir other"))

    def test_spare_columns_are_named_and_leave_the_end_token_alone(self) -> None:
        said = self.report([{"prompt": "q", "completion": "a", "text": "t", "system": "s"}])
        self.assertIn("columns are not read: 'system', 'text'", said)
        self.assertIn(r"q[[a\x03]]", said.replace(" ", ""))

    def test_the_sites_command_has_no_token_of_the_operator(self) -> None:
        for flags in ("--hub_token secret", "--hub_tok=secret"):
            self.assertNotIn("secret", sft._site_command(flags.split(), has_data=False))

    def test_a_long_stream_is_refused_where_sites_weigh_by_their_data(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")] * 3)
        flags = f"--model_name_or_path {tiny('base')} --dataset_name rows.jsonl --max_steps 1"
        with (
            mock.patch("diloco.sft.plan._fetch_plan", return_value={"epoch_steps": 1}),
            mock.patch("diloco.sft.plan._MAX_STREAMED_ROWS", 2),
            contextlib.redirect_stderr(io.StringIO()) as said,
        ):
            self.assertEqual(sft.main([*flags.split(), "--dataset_streaming"]), 1)
        self.assertIn("a stream of over 2 rows", said.getvalue())

    def test_the_cells_of_a_csv_file_stay_text(self) -> None:
        for answer in ("None", "007"):
            Path(f"{answer}.csv").write_text(f"prompt,completion\n1,{answer}\n")
            said = self.report([], f"--dataset_name {answer}.csv")
            self.assertIn(f"1[[{answer}", said.replace(" ", ""))
            self.assertIn("get no chat template", said)

    def test_an_earlier_model_is_moved_aside(self) -> None:
        os.mkdir("model")
        Path("model/notes.txt").touch()
        for flags in ("--use_peft", "", "--use_peft"):
            self.report([chat("q", "a")], f"--output_dir model {flags}")
        weights = {str(path.relative_to("model")) for path in Path("model").rglob("*.safetensors")}
        adapter = "adapter_model.safetensors"
        self.assertEqual(
            weights, {adapter, f"_previous-1/{adapter}", "_previous-2/model.safetensors"}
        )
        self.assertEqual({"config.json", "notes.txt"} & {*os.listdir("model")}, {"notes.txt"})

    def test_an_epoch_reads_and_weighs_sites_by_their_data(self) -> None:
        step = sft.trl.SFTTrainer.training_step

        def noted(trainer: Any, model: Any, batch: Any, *more: Any) -> Any:
            self.assertLessEqual(len(batch["input_ids"]), 4)
            with open("seen", "a") as file:
                print(*batch["input_ids"].tolist(), sep="\n", file=file)
            return step(trainer, model, batch, *more)

        self.enterContext(mock.patch.object(sft.trl.SFTTrainer, "training_step", noted))
        sizes = {"a": 76, "b": 18, "c": 2}
        rows = {site: [chat(site, f"{n:03}") for n in range(sizes[site])] for site in sizes}
        flags = f"--model_name_or_path {tiny(self.home.path('base'))} --num_train_epochs 1"
        flags += " --per_device_train_batch_size 4"
        for init, read, weights in (
            ("", [76, 18, 8], [76, 18, 2]),
            ("--equal_sites", [32, 30, 16], [8, 8, 8]),
        ):
            with self.subTest(init), Run() as run:
                # An overlap's length follows the machine's speed.
                with mock.patch.object(sft, "run_file_text", without_overlap):
                    train_sites(run, rows, flags, f"--examples 96 {init}")
                seen = [Path(run.path(site, "seen")).read_text().splitlines() for site in sizes]
                self.assertEqual([len(own) for own in seen], read)
                self.assertEqual([len(set(own)) for own in seen], [read[0], 18, 2])
                self.assertEqual(run.folded(), 96)
                records = run.must("inspect", run.path("state"), "--records", "--json")
                line = next(line for line in records.splitlines() if '"round_closed"' in line)
                members = json.loads(line)["record"]["round_closed"]["members"]
                self.assertEqual([member["weight"] for member in members], weights)
                command = f" python -m diloco.sft {flags} --dataset_name "
                self.assertIn(command, run.ctl("invite", "another").stderr)
                run.export(out="out")
                self.assertNotIn(sft.PLAN_FILE, os.listdir(run.path("out")))
                card = Path(run.path("out/README.md")).read_text()
                self.assertIn("3; of the tokens" if init else "3; of the steps", card)

    def test_a_run_without_a_plan_keeps_the_recipes_batch(self) -> None:
        flags = f"--model_name_or_path {tiny(self.home.path('base'))} --max_steps 2"
        with (
            mock.patch.object(sft, "PLAN_FILE", "unused.json"),
            mock.patch("diloco.sft.plan._spread_rows", side_effect=AssertionError),
        ):
            train_sites(self.home, {"a": [chat("q", "a")] * 20}, flags, "--examples 20")

    def test_init_writes_only_what_differs_from_the_defaults(self) -> None:
        flags = f"init --model_name_or_path {tiny(self.home.path('base'))} --max_steps 60 --sites 3"
        common = {
            "model": {"from": "initial.safetensors"},
            "run": {"name": "sft"},
            "train": {"tokens": "60 steps", "batch_tokens": 8},
            "join": {"wait_for": 3, "max_workers": 3},
            "export": {"every": "10 rounds"},
        }
        for more, own in (
            ("", {}),
            ("--host a.example", {"security": {"hosts": ["a.example"]}}),
            ("--examples 96", {"sync": {"weight": "reported", "overlap": 0, "interval": 3}}),
        ):
            with self.subTest(more), Run() as run, contextlib.chdir(run.dir):
                self.assertEqual(sft.main(f"{flags} {more}".split()), 0)
                self.assertEqual(yaml.safe_load(Path("run.yaml").read_text()), common | own)

    def test_init_names_what_to_change_in_a_recipe(self) -> None:
        for recipe, words in (
            ("{torch_dtype: bfloat16, warmup_ratio: 0.1}", "to dtype\n.*rename it to warmup_steps"),
            ("{nproc_per_node: 2}", "torchrun"),
            ("{load_best_model_at_end: true}", "remove load_best_model_at_end"),
        ):
            Path("sft.yaml").write_text(recipe)
            self.assertRegex(self.without_a_run([], "init", "--config", "sft.yaml")[1], words)

    def test_a_file_name_is_neither_a_pattern_nor_a_hub_name(self) -> None:
        flags = "--model_name_or_path", tiny("base"), "--dataset_name"
        write_rows("rows[1].jsonl", [chat("q", "a")])
        with mock.patch.object(sft, "train"):
            self.assertEqual(sft.main([*flags, "rows[1].jsonl"]), 0)
        with mock.patch("datasets.load_dataset", side_effect=OSError) as load:
            self.assertEqual(sft.main([*flags, "data/missing.jsonl"]), 1)
        load.assert_not_called()

    def test_a_template_may_add_marks_but_not_change_the_layout(self) -> None:
        plain = TEMPLATE.replace("{% generation %}", "").replace("{% endgeneration %}", "")
        flags = "--model_name_or_path", tiny("base", template=plain), "--max_steps", "2"
        self.without_a_run([chat("q", "a")], "init", *flags, "--sites", "1")
        own = "--dataset_name", "rows.jsonl", "--chat_template_path", "own.jinja"
        token = self.invite(self.home)

        def site(template: str, code: int) -> None:
            os.environ["DILOCO_JOIN_TOKEN"] = token
            Path("own.jinja").write_text(template)
            with contextlib.redirect_stderr(io.StringIO()) as out:
                self.assertEqual(sft.main([*flags, *own]), code, out.getvalue())
            self.assertEqual("Chat template's output is" in out.getvalue(), bool(code))

        for case in ((TEMPLATE.replace(">", ":"), 1), (TEMPLATE, 0)):
            self.home.fork(site, *case)
            self.home.join_forks()

    def test_an_adapter_keeps_its_end_tokens(self) -> None:
        flags = "--model_name_or_path", tiny("base"), "--use_peft", "--output_dir", "model"
        with contextlib.redirect_stdout(io.StringIO()) as out:
            self.without_a_run([], "init", *flags, "--max_steps", "2")
        self.assertIn("generate with eos_token_id=[3, 2, 4]", out.getvalue())
        self.without_a_run([chat("q", "a")], *flags)
        self.home.start_coordinator()
        self.home.export()
        for path in ("export", "model"):
            self.assertIn(4, transformers.GenerationConfig.from_pretrained(path).eos_token_id)

    def test_a_sharded_state_is_saved_in_full(self) -> None:
        def shard(trainer: Any) -> Any:
            trainer.is_fsdp_enabled = True
            plugin = FullyShardedDataParallelPlugin(2, state_dict_type="SHARDED_STATE_DICT")
            state = vars(trainer.accelerator.state)
            self.enterContext(mock.patch.dict(state, fsdp_plugin=plugin))
            return mock.Mock()  # The coverage of the site's rows.

        write_rows("rows.jsonl", [chat("q", "a")])
        flags = f"--model_name_or_path {tiny('base')} --dataset_name rows.jsonl --output_dir model"
        with mock.patch.object(sft, "train", shard):
            self.assertEqual(sft.main(flags.split()), 0)
        self.assertTrue(Path("model/model.safetensors").exists())

    def test_bad_input_is_refused_before_joining(self) -> None:
        good, model = chat("question", "answer"), "--model_name_or_path"
        unused = "{% if false %}{% generation %}{% endgeneration %}{% endif %}{{ messages }}"
        for name, template in {"m": TEMPLATE, "plain": "{{ messages }}", "unused": unused}.items():
            tiny(name, template=template)
        tiny("none", template=None)
        Path("plain.jinja").write_text("{{ messages }}")
        Path("mixture.yaml").write_text("datasets: [{path: json, data_files: rows.jsonl}]")
        for rows, flags, words in (
            ([good], "m --config mixture.yaml", "would replace --dataset_name"),
            ([good], "m --max_length 3 --packing --accept_rows cut", "no row has an answer"),
            ([good], "m --dataset_streaming --test_split_size 0.5", "cannot split a stream"),
            ([good], "m --use_peft --output_dir m", "holds the adapter's base model"),
            ([{"prompt": "q", "completion": 1}], "m", "row 1 has a number"),
            ([chat(*[[{"type": "text", "text": "a"}]] * 2)], "m", "row 1 has a list"),
            ([{"prompt;completion": "q;a"}], "m", "with commas"),
            ([], "m", "rows.jsonl is empty"),
            ([{"body": "x"}], "m", r"row 1 has the columns \['body'\], but needs `messages`"),
            ([good, chat("question")], "m", "row 2 needs .*assistant"),
            ([good, {"messages": [{"role": "assistant"}]}], "m", "row 2 .* without"),
            ([good], "plain", "marks the assistant's turns"),
            ([good], "none", "marks the assistant's turns"),
            ([good], "unused", "marks the assistant's turns"),
            ([good], "m --chat_template_path plain.jinja", "marks the assistant's turns"),
            ([good], "m --max_length 3", "1 of 1 rows have no answer within --max_length"),
            ([good], "m --encoding ansi", "--encoding ansi is unknown"),
            ([good], "m --dataset_part 3/2", "expected a part such as 1/2"),
            ([good], "m --eval_strategy steps", "no test rows"),
        ):
            with self.subTest(flags, words=words):
                code, output, train = self.without_a_run(rows, model, *flags.split())
                self.assertRegex(output, f"(?s)diloco.sft: .*{words}")
                self.assertEqual((code, train.called), (1, False))
        self.assertIn("needs a length", self.without_a_run([], "init", model, "m")[1])
        Path("run.yaml").touch()
        self.assertIn("run.yaml exists", self.without_a_run([], "init", model, "m")[1])
