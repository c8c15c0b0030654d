"""`python -m diloco.sft` and the commands of docs/fine-tuning.md, on tiny models.

DILOCO_SFT_MODEL names a downloaded copy of the guide's model, which must learn both sites' facts.
"""

import contextlib
import io
import json
import os
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from support import ROOT, Run, harness

from diloco import sft  # isort: split

import guide
import transformers
from accelerate import FullyShardedDataParallelPlugin
from tokenizers import Tokenizer, models
from transformers import AutoConfig, AutoModelForCausalLM, AutoTokenizer

PAGE = guide.page("docs/fine-tuning.md")
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
FACTS = {
    "a": {"Where is the key?": "In room 12.", "Which ship sails first?": "The Green Heron."},
    "b": {"What is the gate code?": "It is 7419.", "When is the audit?": "On the third of May."},
}
TEMPLATE = (
    "{% for turn in messages %}{% if turn.role == 'assistant' %}{% generation %}{{ turn.content }}"
    "\x04{% endgeneration %}{% else %}{{ turn.content }}>{% endif %}{% endfor %}"
)
SIZES = {"vocab_size": 128, "hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2}
SIZES |= {"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 16, "eos_token_id": 2}
FAMILIES: dict[str, dict[str, Any]] = {
    "qwen3_5_text": {
        "layer_types": ["linear_attention", "full_attention"],
        **dict.fromkeys(["linear_key_head_dim", "linear_value_head_dim"], 8),
        **dict.fromkeys(["linear_num_key_heads", "linear_num_value_heads"], 2),
    },
    "gemma3_text": {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 8},
    "olmo3": {},
    "qwen3_moe": {"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 16},
}


def tiny(path: str, family: str = "llama", template: str | None = TEMPLATE) -> str:
    config = AutoConfig.for_model(family, **SIZES, **FAMILIES.get(family, {}))
    torch.manual_seed(0)
    AutoModelForCausalLM.from_config(config).save_pretrained(path)
    transformers.PreTrainedTokenizerFast(
        tokenizer_object=Tokenizer(models.BPE({chr(code): code for code in range(128)}, [])),
        eos_token="\x03",
        extra_special_tokens=["\x04"],
        chat_template=template,
    ).save_pretrained(path)
    return path


def chat(*texts: str) -> dict[str, Any]:
    roles = ["user", "assistant"]
    return {"messages": [{"role": roles[n % 2], "content": text} for n, text in enumerate(texts)]}


def write_rows(path: str, rows: list[Any]) -> None:
    Path(path).write_text("".join(json.dumps(row) + "\n" for row in rows))


class Sft(guide.Case):
    def setUp(self) -> None:
        self.home = self.enterContext(Run())
        cache = self.home.path("cache")
        self.enterContext(mock.patch("datasets.config.HF_DATASETS_CACHE", cache))
        variables = {
            "PATH": f"{Path(sys.executable).parent}:{guide.ENV['PATH']}",
            "PYTHONPATH": f"{ROOT}/worker/python:{os.environ['PYTHONPATH']}",
            "HF_DATASETS_CACHE": cache,
        }
        self.enterContext(mock.patch.dict(guide.ENV, variables))
        self.enterContext(contextlib.chdir(self.home.dir))

    def prepare(self, run: Run, page: str) -> None:
        for machine in (".", *FACTS):
            os.makedirs(run.path(machine), exist_ok=True)
            Path(run.path(machine, "sft.yaml")).write_text(*guide.blocks("yaml", page))
        for site, facts in FACTS.items():
            write_rows(run.path(site, "chats.jsonl"), [chat(*fact) for fact in facts.items()] * 8)

    def invite(self, run: Run) -> str:
        _, serve, invite = guide.blocks("sh", PAGE)[0].splitlines()
        guide.edit(Path(run.path("run.yaml")), "{sync: {deadline: 10m}}", guide.on_loopback(run))
        run.settings["security"] = {}
        run.coordinator = guide.start(run, ".", f"exec {serve}")
        run.wait_log(run.coordinator, "serving run=")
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
        self.assertLessEqual(len(PAGE.split()), 700)
        self.prepare(run, self.replaced(PAGE, {MODEL: base}))
        coordinator, site = guide.blocks("sh", PAGE)
        self.shell(coordinator.splitlines()[0], run.dir)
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

    def test_each_family_in_full_and_with_lora(self) -> None:
        def command(run: Run, machine: str, line: str, token: str = "") -> None:
            os.chdir(run.path(machine))
            os.environ.update(DILOCO_JOIN_TOKEN=token, DILOCO_NAME=machine)
            sys.exit(sft.main(line.partition("diloco.sft")[2].split()))

        coordinator, site = guide.blocks("sh", PAGE)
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

    def test_a_prompt_beside_the_messages_is_ignored(self) -> None:
        flags = "--model_name_or_path", tiny("base")
        code, output, _ = self.without_a_run([chat("q", "a") | {"prompt": "q"}], *flags)
        self.assertEqual(code, 0, output)

    def test_dropped_rows_are_counted(self) -> None:
        rows = [chat("q", "a"), chat("a long question", "a"), chat("r", "b")]
        with self.assertLogs("diloco", "WARNING") as logs:
            self.without_a_run(rows, "--model_name_or_path", tiny("base"), "--max_length", "8")
        self.assertIn("dropped 1 of 3 rows", logs.output[0])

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
        def shard(trainer: Any) -> None:
            trainer.is_fsdp_enabled = True
            plugin = FullyShardedDataParallelPlugin(2, state_dict_type="SHARDED_STATE_DICT")
            state = vars(trainer.accelerator.state)
            self.enterContext(mock.patch.dict(state, fsdp_plugin=plugin))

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
        for rows, flags, words in (
            ([], "m", "rows.jsonl is empty"),
            ([{"body": "x"}], "m", r"row 1 has the columns \['body'\], but needs `messages`"),
            ([good, chat("question")], "m", "row 2 needs .*assistant"),
            ([good, {"messages": [{"role": "assistant"}]}], "m", "row 2 .* without"),
            ([good], "plain", "marks the assistant's turns"),
            ([good], "none", "marks the assistant's turns"),
            ([good], "unused", "marks the assistant's turns"),
            ([good], "m --chat_template_path plain.jinja", "marks the assistant's turns"),
            ([good], "m --max_length 3", "no row has an answer within --max_length 3"),
            ([good], "m --eval_strategy steps", "no test rows"),
        ):
            with self.subTest(flags, words=words):
                code, output, train = self.without_a_run(rows, model, *flags.split())
                self.assertRegex(output, f"(?s)diloco.sft: .*{words}")
                self.assertEqual((code, train.called), (1, False))
        self.assertIn("needs a length", self.without_a_run([], "init", model, "m")[1])
        Path("run.yaml").touch()
        self.assertIn("run.yaml exists", self.without_a_run([], "init", model, "m")[1])
