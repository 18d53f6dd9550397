"""Applies patches to models as Cloud Control does, and prints what the schemas say of the results.

Each line of the input has a `type`, a `live` model, the `desired` properties and a list of `patches`. Each line of the
output has a list of faults for each of these patches, and a last one for the model as it is. Faults that the desired
properties have themselves do not count.
"""

from __future__ import annotations

import json
import re
import sys
from typing import Any

from localaws import jsonpatch, schemas


def violations(schema: schemas.Schema, model: Any) -> set[str]:
    """Returns what is invalid in a model, without the positions in lists."""
    return {re.sub(r"/\d+", "/*", fault) for fault in schema.validate(schemas.without(model, schema.read_only))}


def faults(schema: schemas.Schema, live: Any, desired: Any, patch: Any) -> list[str]:
    before = schemas.without(live, schema.write_only)
    try:
        after = jsonpatch.apply(before, patch)
    except jsonpatch.PatchError as error:
        return [str(error)]
    fixed = [f"it changes {path}" for path in schema.changed(before, after, schema.create_only)]
    return fixed + sorted(violations(schema, after) - violations(schema, desired))


def main() -> None:
    for line in sys.stdin:
        case = json.loads(line)
        schema = schemas.load(case["type"])
        if schema is None:
            sys.exit(f"There is no schema of {case['type']}.")
        patches: list[list[Any]] = [*case["patches"], []]
        print(json.dumps([faults(schema, case["live"], case["desired"], patch) for patch in patches]))


if __name__ == "__main__":
    main()
