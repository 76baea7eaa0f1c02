"""Compares a steady producer's results with the records that the broker has stored, and exits with 1 if they differ.

RESULTS has a line `acknowledged KEY MILLISECONDS` or `failed KEY ERROR` for each record, and ends with `sent COUNT`. The keys
count from 0. STORED has the key of each stored record.
"""

import argparse
import sys
from pathlib import Path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--idempotent", action="store_true", help="also fail on duplicated or reordered records")
    parser.add_argument("results", type=Path)
    parser.add_argument("stored", type=Path)
    args = parser.parse_args()

    *results, (last_word, count) = (line.split(maxsplit=2) for line in args.results.read_text().splitlines())
    if last_word != "sent":
        sys.exit("the producer did not finish")
    sent = set(range(int(count)))
    latencies = {int(key): int(detail) for outcome, key, detail in results if outcome == "acknowledged"}
    errors = [detail for outcome, _, detail in results if outcome == "failed"]
    stored = [int(key) for key in args.stored.read_text().split()]
    lost = latencies.keys() - set(stored)
    duplicates = len(stored) - len(set(stored))
    print(
        f"{len(sent)} sent, {len(latencies)} acknowledged, {len(errors)} failed, {len(lost)} lost, {duplicates} duplicated; "
        f"the slowest took {max(latencies.values(), default=0)} ms"
    )

    if errors:
        sys.exit(f"the first error is {errors[0]}")
    if latencies.keys() != sent:
        sys.exit("not every record was acknowledged")
    if set(stored) != sent:
        sys.exit(f"the stored records differ from those sent, starting at key {min(sent ^ set(stored))}")
    if args.idempotent and stored != sorted(sent):
        sys.exit("an idempotent producer's records are duplicated or out of order")


if __name__ == "__main__":
    main()
