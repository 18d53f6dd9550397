"""The requests that cdkd sends to services directly fit the models of the services."""

from __future__ import annotations

import json
import re
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import botocore.loaders
import botocore.model
import botocore.validate

SHARED = Path(__file__).resolve().parents[3] / "shared"


def names_in_requests(shape: botocore.model.Shape, value: Any, top: str = "/") -> Iterator[tuple[str, str]]:
    """Yields the name of each parameter in the model of EC2, and its name in a request.

    The name of a parameter that is not inside another one begins with a slash.
    """
    if shape.type_name == "structure":
        for name, inner in value.items():
            member = shape.members[name]
            sent = member.serialization.get("queryName") or member.serialization.get("name", name)
            yield top + name, sent[0].upper() + sent[1:]
            yield from names_in_requests(member, inner, "")
    elif shape.type_name == "list":
        for item in value:
            yield from names_in_requests(shape.member, item, "")


class ServiceRequests(unittest.TestCase):
    def test_every_request_is_valid(self) -> None:
        snapshots = [file.read_text() for file in (SHARED / "core/src/direct_calls/snapshots").glob("*.snap")]
        table = (SHARED / "aws/src/providers/service_apis/query.rs").read_text().split("const NAMES_OF_EC2", 1)[1].split("];", 1)[0]
        renamed = dict(re.findall(r'\("(/?\w+)", "(\w+)"\)', table))
        loader, models, checked = botocore.loaders.Loader(), {}, 0
        for line in "\n".join(snapshot.split("---\n", 2)[2] for snapshot in snapshots).splitlines():
            if not line or line[0] in "#=":
                continue
            service, action, parameters = line.split(" ", 2)
            if service not in models:
                document = loader.load_service_model(service.lower(), "service-2")
                models[service] = botocore.model.ServiceModel(document)
            with self.subTest(line):
                # An empty report says that names and types are right, and that nothing required is missing.
                shape = models[service].operation_model(action).input_shape
                report = botocore.validate.ParamValidator().validate(json.loads(parameters), shape)
                self.assertEqual(report.generate_report(), "")
                for name, sent in names_in_requests(shape, json.loads(parameters)) if service == "Ec2" else ():
                    plain = name.removeprefix("/")
                    self.assertEqual(renamed.get(name, renamed.get(plain, plain)), sent)
            checked += 1
        self.assertGreater(checked, 50)


if __name__ == "__main__":
    unittest.main()
