"""Prints what the table of resource types needs beside the schemas, as JSON by type.

The arguments are the folder with the resource schemas, and the version of `@aws-cdk/aws-service-spec`. That package
lists the documented attributes, and what `Ref` returns. The patterns of tags need the syntax of the module `regex`.
"""

from __future__ import annotations

import gzip
import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import regex  # type: ignore[import-untyped,unused-ignore]

Json = dict[str, Any]

#: A tag with every kind of character that the marks of cdkd have.
KEY, VALUE = "cdkd:logical-id", "Nested/Name-1"


def specified_resources(version: str) -> list[Json]:
    with tempfile.TemporaryDirectory() as folder:
        package = f"@aws-cdk/aws-service-spec@{version}"
        if subprocess.call(["npm", "pack", "--silent", package], cwd=folder, stdout=sys.stderr):
            sys.exit("npm could not fetch the package.")
        with tarfile.open(next(Path(folder).iterdir())) as archive:
            packed = archive.extractfile("package/db.json.gz")
            if packed is None:
                sys.exit("The package has no db.json.gz.")
            return list(json.load(gzip.open(packed))["schema"]["resource"]["entities"])


def resolve(schema: Json, node: Json) -> Json:
    while "$ref" in node:
        path, node = node["$ref"].split("/")[1:], schema
        for name in path:
            node = node[name]
    return node


def matches(pattern: str, text: str) -> bool:
    try:
        return regex.search(pattern, text) is not None
    except regex.error:
        return True


def tag_facts(schema: Json) -> Json:
    """Returns whether the marks fit the patterns of the tags, and how many tags a resource may have."""
    name = schema.get("tagging", {}).get("tagProperty", "Tags").split("/")[-1]
    tags = resolve(schema, schema.get("properties", {}).get(name, {}))
    fields = resolve(schema, tags.get("items", {})).get("properties", {})
    forms = list(tags.get("patternProperties", {}).items())
    if "Key" in fields and "Value" in fields:
        forms = [(resolve(schema, fields["Key"]).get("pattern", ""), fields["Value"])]
    fits = any(matches(key, KEY) and matches(resolve(schema, value).get("pattern", ""), VALUE) for key, value in forms)
    return {"acceptsMarks": fits or not forms, "mostTags": tags.get("maxItems", tags.get("maxProperties"))}


def main(folder: str, version: str) -> None:
    schemas = [json.loads(path.read_bytes()) for path in Path(folder).glob("*.json")]
    facts = {schema["typeName"]: tag_facts(schema) for schema in schemas}
    for resource in specified_resources(version):
        facts.get(resource["cloudFormationType"], {}).update(
            attributes=list(resource["attributes"]),
            reference=resource.get("cfnRefIdentifier", resource.get("primaryIdentifier")))
    json.dump(facts, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
