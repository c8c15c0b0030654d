"""Runs torchtitan's Trainer as a worker. It needs GPUs.

Start it with torchrun in place of `-m torchtitan.train`, with the same --module and --config.
"""

import argparse

import torch.distributed as dist
from torchtitan.config import ConfigLoader
from torchtitan.observability.logging import init_logger

import diloco.torchtitan


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--save-initial", metavar="FILE", help="write the run's model and exit")
    parser.add_argument("--coordinator", metavar="HOST:PORT")
    parser.add_argument("--name")
    args, titan_args = parser.parse_known_args()

    init_logger()
    trainer = ConfigLoader().load(titan_args).build()
    try:
        if args.save_initial:
            trainer.engine.load_checkpoint()
            diloco.save_initial(trainer.engine.model_parts, args.save_initial)
        else:
            diloco.torchtitan.train(trainer, coordinator=args.coordinator, name=args.name)
    finally:
        trainer.close()


if __name__ == "__main__":
    main()
    dist.destroy_process_group()
