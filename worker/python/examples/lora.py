"""Fine-tunes SmolLM2 with LoRA and Hugging Face's Trainer. Only the adapters are sent."""

import argparse
import os
import random
from pathlib import Path

import torch
from peft import LoraConfig, get_peft_model
from transformers import AutoModelForCausalLM, AutoTokenizer, Trainer, TrainingArguments

import diloco
from diloco.huggingface import train


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--text", type=Path, help="this site's own text")
    parser.add_argument("--out", default="adapter")
    parser.add_argument("--save-initial", metavar="FILE", help="write the run's model and exit")
    parser.add_argument("--coordinator", metavar="HOST:PORT")
    parser.add_argument("--name")
    args = parser.parse_args()

    # transformers would otherwise download compiled kernels from the hub, and run them.
    os.environ.setdefault("USE_HUB_KERNELS", "0")
    base = AutoModelForCausalLM.from_pretrained(args.model, dtype=torch.float32)
    model = get_peft_model(base, LoraConfig(task_type="CAUSAL_LM", r=8))
    if args.save_initial:
        diloco.save_initial(model, args.save_initial)
        return

    text = (args.text or Path(__file__)).read_text()
    tokens = torch.tensor(AutoTokenizer.from_pretrained(args.model)(text)["input_ids"])
    sequences = list(tokens.unfold(0, 128, 128))
    if not args.text:  # Sites must not have the same rows, so each draws its own from this file.
        sequences = random.choices(list(tokens.unfold(0, 128, 1)), k=32)
    rows = [{"input_ids": ids, "labels": ids} for ids in sequences]
    settings = TrainingArguments(
        args.out,
        per_device_train_batch_size=4,
        learning_rate=1e-3,
        lr_scheduler_type="constant",
        disable_tqdm=True,
    )
    trainer = Trainer(model, settings, train_dataset=rows)
    train(trainer, coordinator=args.coordinator, name=args.name)
    model.save_pretrained(args.out)


if __name__ == "__main__":
    main()
