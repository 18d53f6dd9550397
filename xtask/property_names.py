"""Prints the names of the properties of all resource types, in the form that `schema/properties.rs` reads.

The argument is the folder with the resource schemas.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from typing import Any

from type_facts import resolve

Json = dict[str, Any]


def named_object(schema: Json, node: Any) -> Json | None:
    """Returns the object that a node describes, also inside of lists, if its members have names."""
    while isinstance(node, dict):
        try:
            node = resolve(schema, node)
        except KeyError:
            return None
        if "items" not in node:
            names = node.get("properties", {})
            return node if names and all(re.fullmatch(r"[\w.-]+", name) for name in names) else None
        node = node["items"]
    return None


def line(schema: Json) -> str:
    objects, positions, texts = [schema], {id(schema): 0}, []
    for node in objects:
        members = []
        for name, member in sorted(node.get("properties", {}).items()):
            members.append(name + "!" * (name in node.get("required", [])))
            if inner := named_object(schema, member):
                if positions.setdefault(id(inner), len(objects)) == len(objects):
                    objects.append(inner)
                members[-1] += f":{positions[id(inner)]}"
        is_closed = node.get("additionalProperties") is False and "patternProperties" not in node
        texts.append(",".join(members if is_closed else [*members, "*"]))
    return f"{schema['typeName']} {';'.join(texts)}"


def main(folder: str) -> None:
    schemas = [json.loads(path.read_bytes()) for path in Path(folder).glob("*.json")]
    lines = [line(schema) for schema in schemas if not schema["typeName"].startswith("AWS::Serverless::")]
    sys.stdout.write("".join(f"{text}\n" for text in sorted(lines)))


if __name__ == "__main__":
    main(*sys.argv[1:])
