"""Reads the messages of the protocols of AWS by the shapes of a service model, and notes what does not fit."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from typing import Any
from xml.etree.ElementTree import Element

from botocore.model import Shape

_NUMBERS = {"integer": int, "long": int, "float": float, "double": float}


def name_on_wire(shape: Shape, name: str) -> str:
    return str(shape.serialization.get("name", name))


def local_name(element: Element) -> str:
    return element.tag.rpartition("}")[2]


class Reader:
    """Turns messages into the parameters of botocore. ``unknown`` collects the names that the model lacks."""

    def __init__(self) -> None:
        self.unknown: list[str] = []

    def text(self, shape: Shape, text: str) -> Any:
        if shape.type_name == "boolean":
            return {"true": True, "false": False}.get(text, text)
        if shape.type_name in _NUMBERS and re.fullmatch(r"-?[\d.]+", text):
            return _NUMBERS[shape.type_name](text)
        if shape.type_name == "list":
            return [self.text(shape.member, text)]
        return base64.b64decode(text) if shape.type_name == "blob" else text

    def json(self, shape: Shape, value: Any) -> Any:
        if shape.type_name == "structure" and isinstance(value, dict) and not shape.is_document_type:
            members = {name_on_wire(member, name): name for name, member in shape.members.items()}
            self.unknown += [key for key in value if key not in members]
            return {members[key]: self.json(shape.members[members[key]], item)
                    for key, item in value.items() if key in members and item is not None}
        if shape.type_name == "list" and isinstance(value, list):
            return [self.json(shape.member, item) for item in value]
        if shape.type_name == "map" and isinstance(value, dict):
            return {key: self.json(shape.value, item) for key, item in value.items()}
        return base64.b64decode(value) if shape.type_name == "blob" and isinstance(value, str) else value

    def xml(self, shape: Shape, element: Element) -> Any:
        if shape.type_name == "structure":
            return self._xml_structure(shape, element)
        if shape.type_name == "list":
            expected = name_on_wire(shape.member, "member")
            self.unknown += [local_name(item) for item in element if local_name(item) != expected]
            return [self.xml(shape.member, item) for item in element]
        if shape.type_name == "map":
            return {key.text: self.xml(shape.value, value) for key, value in element}
        return self.text(shape, element.text or "")

    def _xml_structure(self, shape: Shape, element: Element) -> dict[str, Any]:
        members = {}
        for name, member in shape.members.items():
            is_flat = member.type_name == "list" and member.serialization.get("flattened", False)
            members[name_on_wire(member, name_on_wire(member.member, name) if is_flat else name)] = name, is_flat

        found: dict[str, Any] = {}
        for child in element:
            name, is_flat = members.get(local_name(child), ("", False))
            if not name:
                self.unknown.append(local_name(child))
            elif is_flat:
                found.setdefault(name, []).append(self.xml(shape.members[name].member, child))
            else:
                found[name] = self.xml(shape.members[name], child)
        return found

    def form(self, shape: Shape, fields: dict[str, str], prefix: str, is_ec2: bool) -> Any:
        """Takes the value at a prefix out of the fields of a form. Returns None if there is none."""
        if prefix and not any(key == prefix or key.startswith(f"{prefix}.") for key in fields):
            return None
        if shape.type_name == "structure":
            values = {name: self.form(member, fields, f"{prefix}.{_name_in_form(member, name, is_ec2)}".lstrip("."),
                                      is_ec2) for name, member in shape.members.items()}
            return {name: value for name, value in values.items() if value is not None}

        is_flat = is_ec2 or shape.serialization.get("flattened", False)
        if shape.type_name == "list":
            if fields.get(prefix) == "":  # An empty list has no numbered fields.
                del fields[prefix]
            items = prefix if is_flat else f"{prefix}.{name_on_wire(shape.member, 'member')}"
            return [self.form(shape.member, fields, item, is_ec2) for item in _numbered(fields, items)]
        if shape.type_name == "map":
            key, value = name_on_wire(shape.key, "key"), name_on_wire(shape.value, "value")
            return {fields.pop(f"{entry}.{key}", ""): self.form(shape.value, fields, f"{entry}.{value}", is_ec2)
                    for entry in _numbered(fields, prefix if is_flat else f"{prefix}.entry")}
        return self.text(shape, fields.pop(prefix)) if prefix in fields else None


def _name_in_form(shape: Shape, name: str, is_ec2: bool) -> str:
    name = name_on_wire(shape, name)
    return str(shape.serialization.get("queryName", name[0].upper() + name[1:])) if is_ec2 else name


def _numbered(fields: dict[str, str], prefix: str) -> Iterator[str]:
    """Yields ``prefix.1``, ``prefix.2`` and so on, as long as the form has such fields."""
    number = 1
    while any(f"{key}.".startswith(f"{prefix}.{number}.") for key in fields):
        yield f"{prefix}.{number}"
        number += 1
