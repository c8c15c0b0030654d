"""Aligns a model with DPO on the preference pairs of several sites. Only the adapters are sent."""

import argparse

from datasets import load_dataset
from peft import LoraConfig
from trl import DPOConfig, DPOTrainer

import diloco
from diloco.huggingface import train


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--pairs", default="pairs.jsonl", help="rows of prompt, chosen, rejected")
    parser.add_argument("--save-initial", metavar="FILE", help="write the run's model and exit")
    parser.add_argument("--coordinator", metavar="HOST:PORT")
    parser.add_argument("--name")
    args = parser.parse_args()

    pairs = load_dataset("json", data_files=args.pairs, split="train")
    settings = DPOConfig("adapter", learning_rate=1e-4, bf16=False, save_strategy="no")
    # The reference is the model without its adapter, so it is the same at every site and start.
    lora = LoraConfig(task_type="CAUSAL_LM", target_modules="all-linear")
    trainer = DPOTrainer(args.model, args=settings, train_dataset=pairs, peft_config=lora)
    if args.save_initial:
        diloco.save_initial(trainer.model, args.save_initial, tokenizer=trainer.processing_class)
        return
    train(trainer, coordinator=args.coordinator, name=args.name)
    trainer.save_model()


if __name__ == "__main__":
    main()
