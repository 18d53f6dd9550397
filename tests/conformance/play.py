"""Plays cases of what real CloudFormation did on the emulator, and fails if cdkd does something else."""

import argparse
import signal
import sys
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cases import Case, group_by_fixed_names, read_cases
from compare import Difference, compare
from emulator import Emulator, new_emulator
from stack import Stack
from verdict import KnownDifference, Verdict, judge, read_known_differences

CASES_AT_ONCE = 3


def play_case(emulator: Emulator, case: Case, must_free_names: bool) -> list[Difference]:
    differences = []
    stacks = []
    for number, step in enumerate(case.steps, 1):
        if "call" in step:
            service, operation = step["call"].split(".")
            getattr(emulator.client(service, step.get("region")), operation)(**step["with"])
            continue

        stack = Stack(emulator, step.get("deploy") or step["destroy"], step.get("region", emulator.region))
        stacks.append(stack)
        execution = stack.deploy(step) if "deploy" in step else stack.destroy()
        for found in compare(stack, execution, step["aws"]):
            differences.append(Difference(found.symptom, f"step {number}: {found.details}"))

    if must_free_names:
        for stack in reversed(dict.fromkeys(stacks)):
            if stack.resources() and (execution := stack.destroy())["status"] == "FAILED":
                differences.append(Difference("clean-up", execution["cause"]))

    return differences


def play_group(emulator: Emulator, group: list[Case], known: dict[str, KnownDifference]) -> list[Verdict]:
    verdicts = []
    for case in group:
        try:
            differences = play_case(emulator, case, must_free_names=case is not group[-1])
        except Exception:
            differences = [Difference("exception", traceback.format_exc())]

        verdict = judge(differences, known.get(case.name))
        verdicts.append(verdict)

        details = "".join(f"    {found.symptom}, {found.details}\n" for found in differences)
        print(f"{case.name}: {verdict.value}\n{details}", end="", flush=True)

    return verdicts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the folder with cases.jsonl")
    parser.add_argument("names", nargs="*", help="the cases to play; all by default")
    arguments = parser.parse_args()

    cases = read_cases(arguments.folder)
    known = read_known_differences()
    if unknown := {*arguments.names, *known} - {case.name for case in cases}:
        parser.error(f"there are no such cases: {', '.join(sorted(unknown))}")
    groups = group_by_fixed_names([case for case in cases if not arguments.names or case.name in arguments.names])

    # The emulator has to stop also if the play is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    counts = Counter()
    with ThreadPoolExecutor(CASES_AT_ONCE) as pool, new_emulator() as emulator:
        for verdicts in pool.map(lambda group: play_group(emulator, group, known), groups):
            counts.update(verdicts)

    print(f"\n{counts.total():4} played")
    for verdict, count in counts.most_common():
        print(f"{count:4} {verdict.value}")
    return 1 if counts[Verdict.UNEXPECTED] or counts[Verdict.OBSOLETE] else 0


if __name__ == "__main__":
    sys.exit(main())
