"""The Python rows of breadth_bench.py, which starts this file as `FUNCTION SIZE SEED`.

It writes the rows to rows.json. It uses only public names, so it also measures earlier releases.
"""

import contextlib
import gc
import json
import math
import multiprocessing
import os
import random
import resource
import socket
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import torch
from breadth_bench import documents, write_tokenizer

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "python"))
from support import Run, diloco

TEMPLATE = (
    "{% for turn in messages %}<|{{ turn.role }}|>\n{% if turn.role == 'assistant' %}"
    "{% generation %}{{ turn.content }}{% for call in turn.tool_calls or [] %}"
    "{{ call.function | tojson }}{% endfor %}<|endoftext|>{% endgeneration %}"
    "{% else %}{{ turn.content }}{% endif %}\n{% endfor %}"
)
Rows = dict[str, list[float]]


def worker_rows(layers: int, width: int) -> Rows:
    """The times are this process's, without its bridge."""
    rows = {}

    @contextlib.contextmanager
    def timed(name: str) -> Iterator[None]:
        begin = time.process_time()
        yield
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
        rows[name] = [time.process_time() - begin, peak]

    model = torch.nn.Sequential(*(torch.nn.Linear(width, width) for _ in range(layers)))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for tensor in model.parameters():
        tensor.grad = torch.randn_like(tensor)
    save_initial = diloco.save_initial
    with timed("save_initial"):
        save_initial(model, "initial.safetensors")
    with Run(model, sync={"interval": 2}) as run:
        with contextlib.ExitStack() as stack:
            with timed("entering Worker"):
                stack.enter_context(run.worker(model, optimizer))
            with timed("four steps, two syncs"):
                for _ in range(4):
                    optimizer.step()
        run.must("export", "--out", run.path("export"))
        with timed("load_export"):
            diloco.load_export(model, run.path("export"))
    return rows


def until_it_calls(function: Callable[[], object]) -> list[float]:
    """Forks, and measures the function until it ends or calls the coordinator's address."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        os.environ["DILOCO_COORDINATOR"] = f"127.0.0.1:{server.getsockname()[1]}"
        server.settimeout(0.1)

        def call() -> None:
            function()
            socket.create_connection(server.getsockname())
            time.sleep(3600)

        child = multiprocessing.get_context("fork").Process(target=call)
        child.start()
        while child.is_alive():
            with contextlib.suppress(TimeoutError), server.accept()[0]:
                process = psutil.Process(child.pid)
                seconds = sum(process.cpu_times()[:4])  # That includes the children that ended.
                status = Path(f"/proc/{child.pid}/status").read_text()
                for each in (*process.children(), process):
                    each.kill()
                child.join()
                return [seconds, int(status.split("VmHWM:")[1].split()[0]) / 1024]
    sys.exit("the site has ended before it joined")


def sft_rows(file: str, chats: list[list[Any]]) -> Rows:
    """The imports are not counted. TRL is the peer for chats, and has its own cache."""
    os.environ["HF_HOME"] = os.path.abspath("hf")
    from diloco import sft  # isort: skip

    import datasets
    import transformers
    import trl

    with contextlib.suppress(ImportError):
        __import__("diloco.sft.__main__")
    Path("chats.jsonl").write_text("".join(json.dumps({"messages": c}) + "\n" for c in chats))
    write_tokenizer()
    tokenizer = transformers.PreTrainedTokenizerFast(
        tokenizer_file="bpe/tokenizer.json", eos_token="<|endoftext|>", chat_template=TEMPLATE
    )
    tokenizer.save_pretrained("base")
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_attention_heads": 1}
    config = transformers.LlamaConfig(vocab_size=len(tokenizer), num_hidden_layers=1, **sizes)
    transformers.LlamaForCausalLM(config).save_pretrained("base")
    length, trainer = 1 << 20 if chats else 1024, trl.SFTTrainer
    flags = f"--model_name_or_path base --dataset_name {file} --max_length {length} --max_steps 1"

    def ours() -> None:
        sys.exit(sft.main(f"{flags} --output_dir model --report_to none".split()))

    def peer() -> None:
        args = trl.SFTConfig("trl", use_cpu=True, max_length=length, assistant_only_loss=True)
        trainer("base", args, train_dataset=datasets.load_dataset("json", data_files=file)["train"])

    gc.freeze()
    return {
        name: until_it_calls(ours) + ([until_it_calls(peer)[0], 1.2] if chats else [])
        for name in ("first start", "restart")
    }


def chats(count: int, turns: int, calls: bool) -> Rows:
    texts = iter(documents(600 * count * turns, 300))
    rows = []
    for _ in range(count):
        row: list[Any] = []
        for number in range(turns):
            call = {"type": "function", "function": {"name": "look", "arguments": {"at": number}}}
            row.append({"role": "tool" if calls and number else "user", "content": next(texts)})
            row.append({"role": "assistant", "content": next(texts)})
            row[-1] |= {"tool_calls": [call]} if calls else {}
        rows.append(row)
    return sft_rows("chats.jsonl", rows)


def line(length: int) -> Rows:
    Path("line.txt").write_text(" ".join(documents(length)))
    return sft_rows("line.txt", [])


FUNCTIONS: dict[str, Callable[[int], Rows]] = {
    "tensors": lambda size: worker_rows(math.ceil(size / 2), 8),
    "parameters": lambda size: worker_rows(8, math.isqrt(size // 8)),
    "chats": lambda size: chats(size, 3, calls=False),
    "calls": lambda size: chats(20, size, calls=True),
    "line": line,
}

if __name__ == "__main__":
    random.seed(sys.argv[3])
    Path("rows.json").write_text(json.dumps(FUNCTIONS[sys.argv[1]](int(sys.argv[2]))))
