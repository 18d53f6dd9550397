"""Reads the cases, and finds those that cannot share an account at the same time."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

import yaml


@dataclass
class Case:
    name: str
    steps: list[dict]
    #: The random parts of names. Each play has a new emulator, so they need not be drawn anew.
    fresh: list[str]


def read_cases(folder: Path) -> list[Case]:
    # The first line says where the cases come from.
    lines = (folder / "cases.jsonl").read_text(encoding="utf-8").splitlines()[1:]
    return [Case(case["name"], case["steps"], case["fresh"]) for case in map(json.loads, lines)]


def group_by_fixed_names(cases: list[Case]) -> list[list[Case]]:
    """Puts cases that use the same name into one group. The longest groups come first."""
    groups: list[tuple[set, list[Case]]] = []
    for case in cases:
        names = fixed_names(case)
        members = []
        for other_names, other_members in [group for group in groups if group[0] & names]:
            groups.remove((other_names, other_members))
            names |= other_names
            members += other_members
        groups.append((names, [*members, case]))

    return sorted((members for _, members in groups), key=len, reverse=True)


def fixed_names(case: Case) -> set[tuple[str, str]]:
    """Returns the kind and the expression of each name that has no random part."""
    names = set()
    for step in case.steps:
        if "deploy" not in step:
            continue

        try:
            # This loader drops tags, so `!Ref Stage` becomes `Stage`.
            template = yaml.load(step["template"], yaml.BaseLoader)
        except yaml.YAMLError:
            # The deploy of such a template creates nothing.
            continue

        values = {name: str(entry.get("Default")) for name, entry in entries(template, "Parameters").items()}
        values |= step.get("parameters", {}) | {"StackName": step["deploy"]}

        for kind, expression in name_expressions(template):
            words = re.findall(r"\w+", json.dumps(expression))
            text = "-".join(str(values.get(word, word)) for word in words if word != "Ref")
            is_generated = any(word in entries(template, "Resources") for word in words) and "Ref" in words
            if not is_generated and not any(part in text for part in case.fresh):
                names.add((kind, text))

    return names


def name_expressions(template: dict):
    for output in entries(template, "Outputs").values():
        if "Export" in output:
            yield "export", output["Export"]

    for resource in entries(template, "Resources").values():
        type_name = str(resource.get("Type"))
        properties = resource.get("Properties")
        for name, value in properties.items() if isinstance(properties, dict) else ():
            # `QueueName` names a queue, but `DisplayName` does not name a topic.
            if name.endswith("Name") and name.removesuffix("Name") in type_name:
                # Types of one service may share their names, as tables and global tables do.
                yield type_name.rpartition("::")[0], value


def entries(template: dict, section: str) -> dict[str, dict]:
    """Returns the well-formed entries of a section. Some templates are malformed on purpose."""
    found = template.get(section) if isinstance(template, dict) else None
    if not isinstance(found, dict):
        return {}
    return {name: entry for name, entry in found.items() if isinstance(entry, dict)}
