"""Compares what a run has done with what CloudFormation did."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from stack import Stack

ASPECTS = {"succeeds", "operations", "resources", "outputs", "properties"}
#: These errors are no judgement of the template, so they do not agree with a failure in CloudFormation.
BREAKDOWNS = ("InternalError", "Unexpected", "Unhandled", "ServiceUnavailable", "Throttled", "States.", "Lambda.")


@dataclass
class Difference:
    #: The code of an error, `succeeds`, or the aspect that differs.
    symptom: str
    details: str


def compare(stack: Stack, execution: dict, aws: dict) -> Iterator[Difference]:
    if unknown := aws.keys() - ASPECTS:
        raise NotImplementedError(f"{sorted(unknown)} cannot be compared")

    has_failed = execution["status"] == "FAILED"
    if has_failed and (aws["succeeds"] or execution["error"].startswith(BREAKDOWNS)):
        yield Difference(execution["error"], execution.get("cause", ""))
        return
    if not has_failed and not aws["succeeds"]:
        yield Difference("succeeds", "CloudFormation has failed")
        return

    result = stack.result(execution) if aws.keys() & {"operations", "outputs"} else {}
    if "operations" in aws and operations(result) != aws["operations"]:
        yield Difference("operations", f"{operations(result)} instead of {aws['operations']}")
    yield from compare_values("outputs", result.get("outputs", {}), aws.get("outputs", {}))

    resources = stack.resources() if aws.keys() & {"resources", "properties"} else {}
    if "resources" in aws and sorted(resources) != sorted(aws["resources"]):
        yield Difference("resources", f"{sorted(resources)} instead of {sorted(aws['resources'])}")
    for logical_id, expected in aws.get("properties", {}).items():
        if logical_id in resources:
            yield from compare_values("properties", stack.live_properties(resources[logical_id]), expected)
        else:
            yield Difference("properties", f"there is no resource {logical_id}")


def operations(result: dict) -> dict[str, str]:
    """Returns what a run has done to each resource that it has touched in AWS."""
    done = {}
    for step in result.get("steps", []):
        logical_id = step["logicalId"]
        operation = step["operation"]

        ends_replacement = operation == "delete" and done.get(logical_id) == "replace"
        if operation not in ("check", "note", "retain") and not ends_replacement:
            done[logical_id] = operation

    return done


def compare_values(aspect: str, found: dict, expected: dict[str, str]) -> Iterator[Difference]:
    for name, text in expected.items():
        # A word in angle brackets stands for a generated text.
        pattern = ".+".join(map(re.escape, re.split(r"<[^<>]+>", text)))
        value = found.get(name)
        if not isinstance(value, str) or not re.fullmatch(pattern, value, re.DOTALL):
            yield Difference(aspect, f"{name} is {value!r} instead of {text!r}")
