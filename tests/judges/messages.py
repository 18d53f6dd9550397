"""Checks the requests that cdkd builds by hand, and the responses to them, against the service models of botocore.

Usage: python messages.py FILE...
"""

from __future__ import annotations

import base64
import functools
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote
from xml.etree import ElementTree

import botocore.auth
import botocore.awsrequest
import botocore.credentials
import botocore.session
import botocore.validate
from botocore.model import OperationModel, ServiceModel
from wire import Reader, local_name, name_on_wire

Entry = dict[str, Any]

_AUTHORIZATION = re.compile(r"Credential=\w+/\d+/([^/]+)/([^/]+)/aws4_request, ?SignedHeaders=(.+), ?Signature=(\w+)")
#: The models for the names with which requests are signed, where they differ.
_MODELS = {"apigateway": ["apigateway", "apigatewayv2"], "cloudcontrolapi": ["cloudcontrol"],
           "monitoring": ["cloudwatch"], "states": ["stepfunctions"], "tagging": ["resourcegroupstaggingapi"]}
#: Fields of the emulator's responses that the model lacks, and that cdkd names only for other purposes. The model also
#: leaves out the `requestId` that EC2 puts into each response.
_NOT_READ = {"cloudformation": {"ChangeSetType"}, "codebuild": {"type"}, "ec2": {"requestId"},
             "rds": {"DBInstanceClass"}}
_ROOT = Path(__file__).parents[2]


@functools.cache
def _model(name: str) -> ServiceModel:
    return botocore.session.get_session().get_service_model(name)


@functools.cache
def _words_of_cdkd() -> set[str]:
    """Returns the words in the texts of cdkd's source. A field of a response that is none of them is not read."""
    sources = [path.read_text().partition("#[cfg(test)]\nmod tests")[0]
               for folder in ("functions", "shared") for path in (_ROOT / folder).glob("**/src/**/*.rs")]
    return {word for source in sources for text in re.findall(r'"([\w/.]+)"', source)
            for word in re.findall(r"\w+", text)}


def _has_right_signature(entry: Entry) -> bool:
    region, service, names, signature = _AUTHORIZATION.findall(entry["headers"]["authorization"])[0]
    headers = {name: entry["headers"][name] for name in names.split(";")}
    request = botocore.awsrequest.AWSRequest(entry["method"], f"http://host{entry['path']}?{entry['query']}", headers,
                                             base64.b64decode(entry["body"]))
    request.context["timestamp"] = headers["x-amz-date"]

    kind = botocore.auth.S3SigV4Auth if service == "s3" else botocore.auth.SigV4Auth
    signer = kind(botocore.credentials.Credentials("", entry["secret"]), service, region)
    text = signer.string_to_sign(request, signer.canonical_request(request))
    return bool(signer.signature(text, request) == signature)


def _labels_in_path(operation: OperationModel, entry: Entry) -> dict[str, str] | None:
    """Returns the values in the path of a request, or None if it is not for that operation."""
    template, _, query = operation.http["requestUri"].partition("?")
    pattern = re.sub(r"\{(\w+)(\+?)\}", lambda label: f"(?P<{label[1]}>{'.+' if label[2] else '[^/]+'})", template)
    found = re.fullmatch(pattern.rstrip("/") + "/?", entry["path"])
    has_query = set(parse_qsl(query, True)) <= set(parse_qsl(entry["query"], True))
    if found is None or operation.http["method"] != entry["method"] or not has_query:
        return None
    return {name: unquote(value) for name, value in found.groupdict().items()}


def _read_rest(operation: OperationModel, entry: Entry, body: bytes, reader: Reader) -> dict[str, Any]:
    shape = operation.input_shape
    fixed = dict(parse_qsl(operation.http["requestUri"].partition("?")[2], True))
    query = {name: value for name, value in parse_qsl(entry["query"], True) if name not in fixed}
    places = {"uri": _labels_in_path(operation, entry) or {}, "querystring": query, "header": dict(entry["headers"])}

    parameters = {}
    for name, member in shape.members.items():
        location, key = member.serialization.get("location"), name_on_wire(member, name)
        text = places.get(location, {}).pop(key.lower() if location == "header" else key, None)
        if text is not None:
            parameters[name] = reader.text(member, text)
    reader.unknown += query

    payload = shape.serialization.get("payload")
    content = _read_body(operation, shape.members[payload] if payload else shape, body, reader) if body else None
    if content is None:
        return parameters
    if payload:
        return {**parameters, payload: content}
    reader.unknown += [name for name in content if "location" in shape.members[name].serialization]
    return {**parameters, **content}


def _read_body(operation: OperationModel, shape: Any, body: bytes, reader: Reader) -> Any:
    if shape.type_name in ("blob", "string"):
        return body if shape.type_name == "blob" else body.decode()
    if not body.lstrip().startswith(b"<"):
        return reader.json(shape, json.loads(body))

    root = ElementTree.fromstring(body)
    wrapper = shape.serialization.get("resultWrapper")
    return reader.xml(shape, next((child for child in root if local_name(child) == wrapper), root))


def _read_request(entry: Entry, reader: Reader) -> tuple[OperationModel, dict[str, Any]]:
    """Returns the operation of a request and its parameters. Raises LookupError if no model has such a request."""
    service = _AUTHORIZATION.findall(entry["headers"]["authorization"])[0][1]
    models = [_model(name) for name in _MODELS.get(service, [service])]
    metadata, body = models[0].metadata, base64.b64decode(entry["body"])
    protocols = metadata.get("protocols", [metadata["protocol"]])
    prefix, _, target = entry["headers"].get("x-amz-target", "").rpartition(".")
    content_type = entry["headers"].get("content-type", "")

    if target:
        has_encoding = content_type == f"application/x-amz-json-{metadata.get('jsonVersion')}"
        if "json" not in protocols or prefix != metadata["targetPrefix"] or not has_encoding:
            raise LookupError(f"{service} has no target {prefix} with {content_type}")
        operation = _operation(models[0], target)
        return operation, reader.json(operation.input_shape, json.loads(body)) if operation.input_shape else {}

    if content_type.startswith("application/x-www-form-urlencoded"):
        fields = dict(parse_qsl(body.decode(), True))
        operation = _operation(models[0], fields.pop("Action"))
        if not {"query", "ec2"} & set(protocols) or fields.pop("Version") != metadata["apiVersion"]:
            raise LookupError(f"{service} takes no form of that version")
        parameters = reader.form(operation.input_shape, fields, "", "ec2" in protocols) if operation.input_shape else {}
        reader.unknown += fields
        return operation, parameters

    operations = [model.operation_model(name) for model in models for name in model.operation_names]
    matching = [operation for operation in operations if _labels_in_path(operation, entry) is not None]
    if not matching:
        raise LookupError(f"{service} has no operation {entry['method']} {entry['path']}")
    # Of the operations with the same path, the one with the most fixed text and the fewest other needs is meant.
    operation = max(matching, key=lambda it: (len(re.sub(r"\{.*?\}", "", it.http["requestUri"])),
                                              -len(it.input_shape.required_members if it.input_shape else [])))
    return operation, _read_rest(operation, entry, body, reader) if operation.input_shape else {}


def _operation(model: ServiceModel, name: str) -> OperationModel:
    if name not in model.operation_names:
        raise LookupError(f"{model.service_name} has no operation {name}")
    return model.operation_model(name)


def findings(entry: Entry) -> Iterator[str]:
    reader = Reader()
    try:
        operation, parameters = _read_request(entry, reader)
    except LookupError as error:
        yield str(error)
        return
    service = operation.service_model.service_name
    name = f"{service} {operation.name}"

    if not _has_right_signature(entry):
        yield f"{name}: botocore computes another signature"
    yield from (f"{name}: the request has the unknown field {field}" for field in reader.unknown)
    if operation.input_shape:
        report = botocore.validate.ParamValidator().validate(parameters, operation.input_shape)
        yield from (f"{name}: {line}" for line in report.generate_report().splitlines())

    shape, body, reader = operation.output_shape, base64.b64decode(entry["response"]), Reader()
    if shape and body and entry["status"] < 300:
        payload = shape.serialization.get("payload")
        _read_body(operation, shape.members[payload] if payload else shape, body, reader)
        invented = sorted(set(reader.unknown) & _words_of_cdkd() - _NOT_READ.get(service, set()))
        yield from (f"{name}: only the emulator responds with {field}, which cdkd may read" for field in invented)


def _planted_faults(entries: list[Entry]) -> Iterator[tuple[Entry, str]]:
    """Yields changed copies of a request, each with a word of the finding that it has to give."""
    entry = next(it for it in entries if it["headers"].get("x-amz-target", "").endswith(".CreateQueue")
                 and it["status"] == 200)

    def renamed(part: str, old: bytes, new: bytes) -> Entry:
        return {**entry, part: base64.b64encode(base64.b64decode(entry[part]).replace(old, new)).decode()}

    yield renamed("body", b'"QueueName"', b'"Name"'), "unknown field"
    yield renamed("response", b'"QueueUrl"', b'"QueueArn"'), "only the emulator"
    yield {**entry, "secret": "another"}, "signature"
    yield {**entry, "headers": {**entry["headers"], "content-type": "application/x-amz-json-1.1"}}, "no target"


def main(paths: list[str]) -> int:
    entries = [entry for path in paths for line in Path(path).read_text().splitlines()
               if (entry := json.loads(line))["kind"] == "request"]
    for planted, expected in _planted_faults(entries):
        if not any(expected in finding for finding in findings(planted)):
            sys.exit(f"the judge of messages has not found the fault that was planted: {expected}")

    found = sorted({finding for entry in entries for finding in findings(entry)})
    print(*found, f"{len(entries)} messages were judged, with {len(found)} findings", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
