"""Converts between minutes, inner steps and rounds."""

BATCH_TOKENS = 1024
EVAL_TOKENS = 16384
# The first rounds are shorter, because workers drift apart fastest at the start.
ROUNDS_FIRST = 10
INTERVAL_FIRST = 10
INTERVAL = 25
WARMUP_DIVISOR = 36
# On a GPU, evaluation and transfer take longer than the steps, and the text soon repeats.
MOST_ROUNDS_A_MINUTE = 30


def steps_in_rounds(rounds: int) -> int:
    first = min(rounds, ROUNDS_FIRST)
    return first * INTERVAL_FIRST + (rounds - first) * INTERVAL


def rounds_in_steps(steps: int) -> int:
    """Returns how many rounds the steps complete if no update is missing."""
    first = min(steps, ROUNDS_FIRST * INTERVAL_FIRST)
    return first // INTERVAL_FIRST + (steps - first) // INTERVAL


def steps_in_minutes(minutes: int, steps_per_second: float) -> int:
    """Leaves a tenth of the time for evaluation and transfer, then completes the round."""
    steps = int(0.9 * 60 * minutes * steps_per_second)
    return steps_in_rounds(min(rounds_in_steps(steps) + 1, MOST_ROUNDS_A_MINUTE * minutes))
