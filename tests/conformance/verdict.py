"""Judges the differences of a case by the list of those that are known."""

import enum
import tomllib
from dataclasses import dataclass
from pathlib import Path

from compare import Difference
from emulator import ROOT


class Verdict(enum.Enum):
    AGREES = "agrees"
    STATED = "differs as the manual states"
    EMULATOR = "differs because of the emulator"
    UNEXPECTED = "DIFFERS"
    OBSOLETE = "AGREES, BUT IS IN differences.toml"


@dataclass
class KnownDifference:
    verdict: Verdict
    symptom: str


def read_known_differences() -> dict[str, KnownDifference]:
    listed = tomllib.loads(Path(__file__).with_name("differences.toml").read_text(encoding="utf-8"))

    for entry in listed["stated"]:
        if f"# {entry['section']}\n" not in (ROOT / entry["page"]).read_text(encoding="utf-8"):
            raise SystemExit(f"{entry['page']} has no section `{entry['section']}`.")

    known = {}
    for kind, entries in listed.items():
        for entry in entries:
            known |= dict.fromkeys(entry["cases"], KnownDifference(Verdict[kind.upper()], entry["symptom"]))
    return known


def judge(differences: list[Difference], known: KnownDifference | None) -> Verdict:
    if not differences:
        return Verdict.OBSOLETE if known else Verdict.AGREES

    if known and all(difference.symptom == known.symptom for difference in differences):
        return known.verdict
    return Verdict.UNEXPECTED
