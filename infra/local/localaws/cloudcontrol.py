"""Cloud Control. It applies the rules of the resource schemas, and changes resources of the emulated services.

A request is checked against the schema of its resource type. The provisioners
of CloudFormation carry it out at once, but it is reported as in progress until
``cloud_control_delay`` has passed.

This module also stores the requests, and the last desired state of each
resource. That state has the write-only properties, and all properties of types
for which there is no reader in ``live.py``.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import json
import logging
import re
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from . import admin, durations, echoes, iam, jsonpatch, live, recent, removals, resource_types, schemas
from .provisioners import Refused
from .schemas import Schema

Model = dict[str, Any]

logger = logging.getLogger("cloudcontrol")

#: How many seconds Cloud Control remembers a client token.
TOKEN_LIFETIME = 36 * 3600
#: How many characters a desired state or a patch document can have.
DOCUMENT_LIMIT = 262_144
_TOKEN = re.compile(r"[-A-Za-z0-9+/=]{1,128}")
_TYPE = re.compile(r"[A-Za-z0-9]{2,64}::[A-Za-z0-9]{2,64}::[A-Za-z0-9]{2,64}")
_STACK = "cloudcontrol"

#: The names of errors that fail a call, by the HandlerErrorCode that they would have in an event.
_CALL_ERRORS = {"InvalidRequest": "ValidationException", "NotUpdatable": "NotUpdatableException",
                "NotFound": "ResourceNotFoundException"}

_lock = threading.RLock()


class CallError(Exception):
    """An error with which a call to Cloud Control fails, in contrast to a FAILED event."""

    def __init__(self, name: str, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.name, self.status = name, status


# -- state -------------------------------------------------------------------
# Records and requests are in the stores of ministack, so that it persists and resets them too.

def _emulated_service() -> Any:
    from ministack.services import cloudcontrol

    return cloudcontrol


def _tokens() -> dict[str, dict[str, Any]]:
    return _emulated_service()._client_tokens


def _find_record(type_name: str, identifier: str) -> dict[str, Any] | None:
    module = _emulated_service()
    return (module._resources.get(module._resource_key(type_name, identifier))
            or _record_of_cloudformation(type_name, identifier))


def _record_of_cloudformation(type_name: str, identifier: str) -> dict[str, Any] | None:
    """Returns a record of a resource that a stack has, if the service of its type is not emulated."""
    for record in _records_of_stacks(type_name):
        if identifier in (record["Identifier"], record["PhysicalId"]):
            return {**record, "Identifier": identifier}
    return None


def _records_of_stacks(type_name: str) -> list[dict[str, Any]]:
    from ministack.services.cloudformation import _stacks

    records = [record_of_resource(logical_id, resource) for stack in list(_stacks.values())
               for logical_id, resource in list(stack.get("_resources", {}).items())
               if resource.get("ResourceType") == type_name]
    return [record for record in records if record]


def record_of_resource(logical_id: str, resource: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the record of a resource of a stack, or None if its type has no schema."""
    schema = schemas.load(resource["ResourceType"])
    if schema is None or not resource.get("PhysicalResourceId"):
        return None
    record = {"TypeName": schema.type_name, "PhysicalId": resource["PhysicalResourceId"], "LogicalId": logical_id,
              "DesiredState": resource.get("Properties") or {}, "Attributes": resource.get("Attributes") or {},
              "Properties": "{}"}
    if target := record["DesiredState"].get("ScalingTargetId"):  # It is `resource|dimension|namespace`.
        record["Attributes"] = {**record["Attributes"], "ScalableDimension": target.split("|")[-2]}
    return {**record, "Identifier": schema.identifier(_stored_model(schema, record)) or record["PhysicalId"]}


def _save_record(record: dict[str, Any]) -> None:
    module = _emulated_service()
    module._resources[module._resource_key(record["TypeName"], record["Identifier"])] = record


def _delete_record(type_name: str, identifier: str) -> None:
    module = _emulated_service()
    module._resources.pop(module._resource_key(type_name, identifier), None)


# -- models ------------------------------------------------------------------

def _set_attribute(path: str, value: Any, schema: Schema, model: Model) -> None:
    """Sets an attribute such as ``Endpoint.Address`` in a model, if the schema has it."""
    parts = path.split(".")
    if parts[0] not in schema.properties:
        return
    for part in parts[:-1]:
        model = model.setdefault(part, {})
        if not isinstance(model, dict):
            return
    model[parts[-1]] = value


def _stored_model(schema: Schema, record: dict[str, Any]) -> Model:
    """Returns the desired state of a resource, with the attributes and the identifier that the service has assigned."""
    model = copy.deepcopy(record["DesiredState"])
    for name, value in record["Attributes"].items():
        _set_attribute(name, value, schema, model)
    parts = record["PhysicalId"].split("|")
    for position, path in enumerate(schema.primary):
        if next(schemas.values_at(model, path), None) is not None or path in schemas.OPTIONAL_PARTS:
            continue
        part = parts[position] if len(parts) == len(schema.primary) else record["PhysicalId"]
        if path[-1].endswith("Name") and part.startswith("arn:"):
            part = re.split("[:/]", part)[-1]
        _set_attribute(".".join(path), part, schema, model)
    return model


def _full_model(schema: Schema, identifier: str) -> Model | None:
    """Returns the model of a resource with its write-only properties, or None if the resource does not exist."""
    record = _find_record(schema.type_name, identifier)
    reader = live.READERS.get(schema.type_name)
    if reader is None:
        return _stored_model(schema, record) if record else None
    seen = reader.read(schema.identifier_parts(identifier))
    if seen is None:
        if record is not None:  # The resource was deleted through the API of its service.
            _delete_record(schema.type_name, identifier)
        return None
    stored = record["DesiredState"] if record else {}
    kept = {name: value for name, value in stored.items() if name not in reader.live_properties}
    return {**seen, **copy.deepcopy(kept)}


def _found_model(schema: Schema, identifier: str) -> Model | None:
    """Returns the full model of a resource, or None if Cloud Control does not find it by its identifier."""
    model = _full_model(schema, identifier)
    return model if model is not None and resource_types.is_found(schema.type_name, model) else None


def _read(schema: Schema, identifier: str) -> Model | None:
    """Returns the model of a resource as Cloud Control shows it."""
    model = _full_model(schema, identifier)
    return None if model is None else resource_types.visible_model(schema, model)


# -- requests ----------------------------------------------------------------

def _checked_schema(data: dict[str, Any], action: str) -> Schema:
    """Returns the schema for a request, and refuses the request if its type, action or role is invalid."""
    type_name = data.get("TypeName") or ""
    if not _TYPE.fullmatch(type_name):
        raise CallError("ValidationException", f"1 validation error detected: Value '{type_name}' at 'typeName' "
                        "failed to satisfy constraint: Member must satisfy regular expression pattern: "
                        "[A-Za-z0-9]{2,64}::[A-Za-z0-9]{2,64}::[A-Za-z0-9]{2,64}(::MODULE){0,1}")
    schema = schemas.load(type_name)
    if schema is None:
        raise CallError("TypeNotFoundException", f"The type {type_name} cannot be found.")
    if not schema.supports(action):
        raise CallError("UnsupportedActionException", f"Resource type {type_name} does not support {action} action")
    if not _is_supported(type_name):
        raise CallError("UnsupportedActionException",
                        f"Resource type {type_name} does not support {action} action: "
                        "the local AWS has no service for it and generic types are off")
    _check_role(data.get("RoleArn"))
    return schema


def _is_supported(type_name: str) -> bool:
    return _handlers(type_name) is not None or admin.settings.generic_types


def _check_role(arn: str | None) -> None:
    from ministack.core.responses import get_account_id
    from ministack.services.iam import _roles

    if arn is None:
        return
    found = re.fullmatch(r"arn:aws:iam::(\d{12}):role/(?:.*/)?([^/]+)", arn)
    if not found or (found.group(1) == get_account_id() and found.group(2) not in _roles):
        raise CallError("ValidationException", f"Role {arn} is invalid or cannot be assumed")


def _document(data: dict[str, Any], name: str) -> Any:
    text = data.get(name)
    if not isinstance(text, str) or not 1 <= len(text) <= DOCUMENT_LIMIT:
        raise CallError("ValidationException", f"1 validation error detected: Value at '{name[0].lower()}{name[1:]}' "
                        f"failed to satisfy constraint: Member must have length between 1 and {DOCUMENT_LIMIT}")
    try:
        return json.loads(text)
    except ValueError:
        raise CallError("InvalidRequestException", f"{name} is not a JSON document") from None


def _checked_identifier(schema: Schema, data: dict[str, Any]) -> str:
    identifier = data.get("Identifier")
    if not isinstance(identifier, str) or not 1 <= len(identifier) <= 1024:
        raise CallError("ValidationException", "1 validation error detected: Value at 'identifier' failed to "
                        "satisfy constraint: Member must have length between 1 and 1024")
    if len(schema.primary) == 1 and identifier.startswith(f'{{"{schema.primary[0][0]}":'):
        identifier = json.loads(identifier)[schema.primary[0][0]]
    elif len(schema.primary) == 1 and "|" in identifier:
        raise CallError("ValidationException", f"Identifier {identifier} is not valid for identifier "
                        f"[/properties/{'/'.join(schema.primary[0])}]")
    reader = live.READERS.get(schema.type_name)
    return reader.canonical(identifier) if reader else identifier


def _refusal(code: str, message: str) -> Exception:
    """Returns the error for a request that Cloud Control refuses before it starts an operation.

    The call itself fails then (Cloud Control API Reference, "UpdateResource", and pulumi-aws-native issue 1866).
    """
    if admin.settings.cloud_control_refusals == "call":
        return CallError(_CALL_ERRORS[code], message)
    return Refused(code, message)


def _read_failure(schema: Schema, message: str) -> str:
    """Returns what a call says if its handler does not find the resource (pulumi-aws-native issue 1714)."""
    return (f"{schema.type_name} Handler returned status FAILED: {message} "
            f"(HandlerErrorCode: NotFound, RequestToken: {uuid.uuid4()})")


def _visible_event(event: dict[str, Any]) -> dict[str, Any]:
    """Returns an event as callers see it now. Its result is hidden until the operation has taken its time."""
    if time.time() >= event["_done_at"] or event["OperationStatus"] == "CANCEL_COMPLETE":
        return {name: value for name, value in event.items() if not name.startswith("_")}
    shown = {name: event[name] for name in ("TypeName", "RequestToken", "Operation") if name in event}
    identifier = event.get("Identifier") if time.time() >= event["_usable_at"] else event["_identifier"]
    if identifier is not None:
        shown["Identifier"] = identifier
    return {**shown, "OperationStatus": "IN_PROGRESS", "EventTime": event["_requested"],
            "RetryAfter": event["_done_at"]}


#: By account and region, the final events of operations that may still be in progress.
_recent_events: dict[tuple[str, str], list[dict[str, Any]]] = {}


def _recent_requests() -> list[dict[str, Any]]:
    """Returns the events of the operations that are in progress or have just ended. A search of all would be slow."""
    from ministack.core.responses import get_account_id, get_region

    events, limit = _recent_events.setdefault((get_account_id(), get_region()), []), time.time() - 0.5
    events[:] = [event for event in events if event["_done_at"] > limit]
    return events


def _is_in_progress(type_name: str, identifier: str | None) -> bool:
    now = time.time()
    return identifier is not None and any(
        event["TypeName"] == type_name and event["_done_at"] > now and event["OperationStatus"] != "CANCEL_COMPLETE"
        and identifier in (event.get("Identifier"), event["_identifier"])
        for event in _recent_requests())


def _is_being_created(type_name: str, identifier: str) -> bool:
    """Returns whether a create of the resource is in progress, so that GetResource does not find it yet.

    Its identifier may be known earlier (Cloud Control API Reference, "ProgressEvent"), and many handlers find it then.
    """
    now = time.time()
    # Otherwise a read right after the last look at the request would find a resource whose create has just failed.
    late = 0.0 if admin.settings.early_reads else 0.5
    return any(
        event["Operation"] == "CREATE" and event["TypeName"] == type_name and event.get("Identifier") == identifier
        and now < event["_done_at"] + late
        and (now < event["_usable_at"] or not admin.settings.early_reads)
        for event in _recent_requests())


def _refuse_unfinished_resource(schema: Schema, desired: Model) -> None:
    """Refuses a resource that needs another one which is still being created."""
    now = time.time()
    resource_types.refuse_unfinished_resource(schema.type_name, desired, (
        (event["TypeName"], event["Identifier"]) for event in _recent_requests()
        if event["Operation"] == "CREATE" and event["OperationStatus"] == "SUCCESS" and now < event["_done_at"]))


def _refuse_concurrent_change(schema: Schema, model: Model) -> None:
    """Refuses to change a resource while another one of the same function or API changes."""
    now = time.time()
    resource_types.refuse_concurrent_change(schema, model, (
        (event["TypeName"], event["Identifier"]) for event in _recent_requests()
        if event["_done_at"] > now and event["OperationStatus"] == "SUCCESS"))


def _submit(operation: str, schema: Schema, data: dict[str, Any], identifier: str | None,
            work: Callable[[], tuple[str, Model | None]]) -> dict[str, Any]:
    """Accepts an operation, carries it out, and stores its final event. Applies the fault rules that match."""
    signature = json.dumps([operation, schema.type_name, *(data.get(name) for name in (
        "Identifier", "DesiredState", "PatchDocument", "RoleArn", "TypeVersionId"))])
    replayed = _replay(data.get("ClientToken"), signature)
    if replayed is not None:
        return replayed
    text = "\n".join(data.get(name) or "" for name in ("Identifier", "DesiredState", "PatchDocument"))
    called = admin.take_fault(operation, schema.type_name, text, "call")
    if called is not None and not called.after:
        raise _fault_error(called)
    if operation != "CREATE" and _is_in_progress(schema.type_name, identifier):
        raise CallError("ConcurrentOperationException",
                        f"Another operation on resource {identifier} of type {schema.type_name} is in progress.")
    event: dict[str, Any] = {"TypeName": schema.type_name, "Operation": operation, "RequestToken": str(uuid.uuid4()),
                             "_identifier": identifier, "_requested": time.time()}
    fault = admin.take_fault(operation, schema.type_name, text, "event")
    with iam.delayed_changes() if schema.type_name.startswith("AWS::IAM::") else contextlib.nullcontext():
        event.update(_final_event(operation, identifier, work, fault))
    slow = admin.take_fault(operation, schema.type_name, text, "delay")
    delay = next((rule.delay for rule in (slow, fault) if rule is not None and rule.delay is not None),
                 durations.of_operation(schema.type_name, operation, event["OperationStatus"] == "FAILED"))
    event["EventTime"] = event["_done_at"] = event["_requested"] + delay
    event["_usable_at"] = event["_requested"] + durations.until_identifier(schema.type_name, delay)
    _emulated_service()._requests[event["RequestToken"]] = event
    _recent_requests().append(event)
    if data.get("ClientToken"):
        _tokens()[data["ClientToken"]] = {"signature": signature, "request": event["RequestToken"],
                                          "time": time.time()}
    if called is not None:
        raise _fault_error(called)
    return {"ProgressEvent": _visible_event(event)}


def _replay(token: Any, signature: str) -> dict[str, Any] | None:
    """Returns the progress of an earlier request with the same client token, or None if there is none."""
    if token is None:
        return None
    if not isinstance(token, str) or not _TOKEN.fullmatch(token):
        raise CallError("ValidationException", "1 validation error detected: Value at 'clientToken' failed to "
                        "satisfy constraint: Member must satisfy regular expression pattern: [-A-Za-z0-9+/=]+")
    known = _tokens().get(token)
    if known is None or time.time() - known["time"] > TOKEN_LIFETIME:
        return None
    if known["signature"] != signature:
        raise CallError("ClientTokenConflictException",
                        f"The client token {token} has already been used for a different request.")
    return {"ProgressEvent": _visible_event(_emulated_service()._requests[known["request"]])}


def _fault_error(fault: admin.Fault) -> CallError:
    name = fault.error.get("name") or fault.error.get("HandlerErrorCode") or "ThrottlingException"
    if not name.endswith(("Exception", "Error")):
        name += "Exception"
    return CallError(name, fault.error.get("StatusMessage", "Rate exceeded"), int(fault.error.get("status", 400)))


def _final_event(operation: str, identifier: str | None, work: Callable[[], tuple[str, Model | None]],
                 fault: admin.Fault | None) -> dict[str, Any]:
    """Carries an operation out, and returns the part of its final event that depends on the result."""
    end: dict[str, Any] = {}
    if identifier is not None and operation != "CREATE":
        end["Identifier"] = identifier
    try:
        if fault is None or fault.after:
            end["Identifier"], model = work()
            if model is not None:
                end["ResourceModel"] = json.dumps(model)
        if fault is not None:
            raise Refused(fault.error.get("HandlerErrorCode", "GeneralServiceException"),
                          fault.error.get("StatusMessage", "Injected failure"))
    except CallError:
        raise
    except Exception as error:
        code, message = _error_of(error)
        end.pop("ResourceModel", None)
        return {**end, "OperationStatus": "FAILED", "ErrorCode": code, "StatusMessage": message}
    return {**end, "OperationStatus": "SUCCESS"}


def _error_of(error: Exception) -> tuple[str, str]:
    """Returns the HandlerErrorCode and the message for an exception of a provisioner."""
    if isinstance(error, Refused):
        return error.code, str(error)
    message = str(error)
    if re.search(r"already exists|AlreadyExists", message):
        return "AlreadyExists", message
    if re.search(r"not found|cannot be found|does not exist|NotFound", message):
        return "NotFound", message
    if isinstance(error, (ValueError, TypeError)) or hasattr(error, "status"):
        return "InvalidRequest", message
    logger.exception("A provisioner failed")
    return "InternalFailure", f"{type(error).__name__}: {message}"


# -- operations --------------------------------------------------------------

def create(data: dict[str, Any]) -> dict[str, Any]:
    schema = _checked_schema(data, "CREATE")
    desired = _document(data, "DesiredState")
    known = schema.identifier(desired) if isinstance(desired, dict) else None

    def work() -> tuple[str, Model]:
        if isinstance(desired, dict):
            refused = schema.present(desired, schema.read_only)
            if refused:
                raise _refusal("InvalidRequest", "Model validation failed (Encountered read-only properties: "
                               f"[{', '.join(refused)}])")
        problems = schema.validate(desired)
        if problems:
            raise _refusal("InvalidRequest", _invalid_message(problems))
        _refuse_concurrent_change(schema, desired)
        resource_types.refuse_new_role(schema.type_name, desired)
        recent.refuse_recent_resource(desired)
        _refuse_unfinished_resource(schema, desired)
        _refuse_existing(schema, desired)
        if schema.type_name == "AWS::EC2::Instance" and iam.is_new_profile(desired.get("IamInstanceProfile")):
            del desired["IamInstanceProfile"]
        logical_id = "R" + uuid.uuid4().hex[:12]
        physical_id, attributes = _create_with_provisioner(schema, logical_id, desired)
        record = {"TypeName": schema.type_name, "PhysicalId": physical_id, "LogicalId": logical_id,
                  "DesiredState": desired, "Attributes": attributes, "Properties": "{}",
                  "IsLate": schema.type_name in resource_types.LATE_TYPES}
        reader = live.READERS.get(schema.type_name)
        stored = _stored_model(schema, record)
        record["Identifier"] = identifier = schema.identifier(stored) or physical_id
        if reader is None and _find_record(schema.type_name, identifier) is not None:
            raise Refused("AlreadyExists", _exists_message(schema, identifier))
        _save_record(record)
        return identifier, _read_or_empty(schema, identifier)

    return _submit("CREATE", schema, data, known, work)


def update(data: dict[str, Any]) -> dict[str, Any]:
    schema = _checked_schema(data, "UPDATE")
    identifier = _checked_identifier(schema, data)
    operations = _document(data, "PatchDocument")

    def work() -> tuple[str, Model]:
        full = _found_model(schema, identifier)
        if full is None:
            raise _refusal("NotFound", _read_failure(schema, _not_found_message(schema, identifier)))
        current = resource_types.visible_model(schema, full)
        try:
            patched = jsonpatch.apply(current, operations)
        except jsonpatch.PatchError as error:
            raise CallError("ValidationException", f"Invalid patch update: {error}") from None
        if not isinstance(patched, dict):
            raise CallError("ValidationException", "Invalid patch update: the model must be an object")
        _refuse_immutable_changes(schema, current, patched, data)
        desired = schemas.without(patched, schema.read_only)
        problems = schema.validate(desired)
        if problems:
            raise _refusal("InvalidRequest", _invalid_message(problems))
        _refuse_concurrent_change(schema, full)
        resource_types.refuse_new_role(schema.type_name, desired)
        recent.refuse_recent_resource(desired)
        record = _find_record(schema.type_name, identifier) or {
            "TypeName": schema.type_name, "Identifier": identifier, "LogicalId": identifier,
            "PhysicalId": _physical_id(schema.type_name, identifier),
            "DesiredState": {}, "Attributes": {}, "Properties": "{}"}
        # The model that was read does not have the value of a secret. So a value is new in each update that has it, and AWS
        # generates another one each time that it is told how. An update without both leaves the value alone.
        is_secret = schema.type_name == "AWS::SecretsManager::Secret"
        old = schemas.without(current if is_secret else full, schema.read_only)
        if schema.type_name == "AWS::Lambda::Function" and not desired.get("Code"):
            desired["Code"] = old.get("Code", {})  # An update without `Code` keeps the code of the function.
        elif schema.type_name == "AWS::Lambda::Function":
            old["Code"] = {}  # The code is write-only, so a handler cannot know that it is the same.
        resource_types.keep_hidden_values(schema, old, desired)
        echoes.check_update(schema.type_name, desired)
        removals.add_defaults(schema.type_name, old)
        removals.check_update(schema.type_name, old, desired)
        resource_types.refuse_index_changes(schema.type_name, old, desired)
        attributes = _update_with_provisioner(schema, record, old, desired)
        record = {**record, "DesiredState": desired, "Attributes": {**record["Attributes"], **attributes}}
        if schema.type_name == "AWS::Route53::RecordSet":  # Its type is a part of its identifier.
            _delete_record(schema.type_name, identifier)
            record["Identifier"] = schema.identifier(_stored_model(schema, record))
            if record["Identifier"] != identifier:
                _delete_with_provisioner(schema, record, identifier, old)
        _save_record(record)
        return identifier, _read_or_empty(schema, identifier)

    return _submit("UPDATE", schema, data, identifier, work)


def delete(data: dict[str, Any]) -> dict[str, Any]:
    schema = _checked_schema(data, "DELETE")
    identifier = _checked_identifier(schema, data)

    def work() -> tuple[str, None]:
        model = _found_model(schema, identifier)
        if model is None:
            raise Refused("NotFound", _not_found_message(schema, identifier))
        _refuse_concurrent_change(schema, model)
        resource_types.refuse_pending_subscription(schema.type_name, identifier)
        record = _find_record(schema.type_name, identifier)
        _delete_with_provisioner(schema, record, identifier, model)
        _delete_record(schema.type_name, identifier)
        return identifier, None

    return _submit("DELETE", schema, data, identifier, work)


def get(data: dict[str, Any]) -> dict[str, Any]:
    schema = _checked_schema(data, "READ")
    identifier = _checked_identifier(schema, data)
    _call_fault("READ", schema.type_name, identifier)
    record = _find_record(schema.type_name, identifier) or {}
    if _is_being_created(schema.type_name, identifier):
        raise CallError("ResourceNotFoundException", _read_failure(schema, _not_found_message(schema, identifier)))
    if record.pop("IsLate", False) and admin.settings.late_resources:
        raise CallError("ResourceNotFoundException", _read_failure(
            schema, resource_types.LATE_TYPES[schema.type_name].format(identifier=identifier)))
    model = _found_model(schema, identifier)
    if model is None:
        raise CallError("ResourceNotFoundException", _read_failure(schema, _not_found_message(schema, identifier)))
    shown = resource_types.visible_model(schema, model)
    if admin.settings.own_forms:
        shown = resource_types.returned_value(shown)
    return {"TypeName": schema.type_name, "ResourceDescription": {
        "Identifier": identifier, "Properties": json.dumps(shown)}}


def list_resources(data: dict[str, Any]) -> dict[str, Any]:
    schema = _checked_schema(data, "LIST")
    _call_fault("LIST", schema.type_name, data.get("ResourceModel") or "")
    wanted = json.loads(data.get("ResourceModel") or "{}")
    reader = live.READERS.get(schema.type_name)
    if reader is not None:
        identifiers = ["|".join(parts[path[0]] for path in schema.primary) for parts in reader.all()]
    else:
        identifiers = [record["Identifier"] for record in _emulated_service()._resources.values()
                       if record["TypeName"] == schema.type_name]
        identifiers = list({*identifiers, *(record["Identifier"] for record in _records_of_stacks(schema.type_name))})
    start = int(data.get("NextToken") or 0)
    size = int(data.get("MaxResults") or 100)
    found = []
    for identifier in sorted(identifiers):
        model = _read(schema, identifier)
        if model is not None and all(model.get(name) == value for name, value in wanted.items()):
            found.append({"Identifier": identifier, "Properties": json.dumps(model)})
    answer: dict[str, Any] = {"TypeName": schema.type_name, "ResourceDescriptions": found[start:start + size]}
    if start + size < len(found):
        answer["NextToken"] = str(start + size)
    return answer


def status(data: dict[str, Any]) -> dict[str, Any]:
    event = _request(data)
    _call_fault("STATUS", event["TypeName"], event.get("Identifier") or "")
    return {"ProgressEvent": _visible_event(event)}


def cancel(data: dict[str, Any]) -> dict[str, Any]:
    """Marks a request as cancelled. The work is already done and is not undone, as on AWS."""
    event = _request(data)
    if _visible_event(event)["OperationStatus"] != "IN_PROGRESS":
        raise CallError("ConcurrentModificationException",
                        f"Request {event['RequestToken']} is not in progress and cannot be cancelled.")
    event.update(OperationStatus="CANCEL_COMPLETE", EventTime=time.time())
    return {"ProgressEvent": _visible_event(event)}


def list_requests(data: dict[str, Any]) -> dict[str, Any]:
    wanted = data.get("ResourceRequestStatusFilter") or {}
    events = [_visible_event(event) for event in _emulated_service()._requests.values()]
    return {"ResourceRequestStatusSummaries": [
        event for event in sorted(events, key=lambda event: event["EventTime"], reverse=True)
        if event["Operation"] in (wanted.get("Operations") or [event["Operation"]])
        and event["OperationStatus"] in (wanted.get("OperationStatuses") or [event["OperationStatus"]])]}


def _request(data: dict[str, Any]) -> dict[str, Any]:
    event = _emulated_service()._requests.get(data.get("RequestToken"))
    if event is None:
        raise CallError("RequestTokenNotFoundException", f"Request token {data.get('RequestToken')} was not found.")
    return event


def _call_fault(operation: str, type_name: str, text: str) -> None:
    fault = admin.take_fault(operation, type_name, text, "call")
    if fault is not None:
        raise _fault_error(fault)


def _read_or_empty(schema: Schema, identifier: str) -> Model:
    return _read(schema, identifier) or {}


def _invalid_message(problems: list[str]) -> str:
    return "Model validation failed ({})".format("\n".join(problems))


def _not_found_message(schema: Schema, identifier: str) -> str:
    return f"Resource of type '{schema.type_name}' with identifier '{identifier}' was not found."


def _exists_message(schema: Schema, identifier: str) -> str:
    return f"Resource of type '{schema.type_name}' with identifier '{identifier}' already exists."


def _refuse_existing(schema: Schema, desired: Model) -> None:
    """Refuses a new resource with `AlreadyExists` if another one has its identifier or its name."""
    from ministack.services import s3

    reader = live.READERS.get(schema.type_name)
    if reader is not None:
        parts = reader.candidate(desired)
        taken = parts is not None and reader.read(parts) is not None
        if schema.type_name == "AWS::S3::Bucket" and desired.get("BucketName"):
            taken = s3._bucket_owner_account(desired["BucketName"]) is not None
        if taken:
            raise Refused("AlreadyExists", _exists_message(schema, "|".join((parts or {}).values())))
        return
    identifier = schema.identifier(desired)
    if identifier is not None and _find_record(schema.type_name, identifier) is not None:
        raise Refused("AlreadyExists", _exists_message(schema, identifier))
    names = [path[0] for path in schema.create_only if len(path) == 1 and (
        path[0] == "Name" or path[0] == schema.type_name.rsplit("::", 1)[1] + "Name") and path[0] in desired]
    for record in _emulated_service()._resources.values():
        if record["TypeName"] == schema.type_name and any(record["DesiredState"].get(name) == desired[name]
                                                          for name in names):
            scope = [path[0] for path in schema.create_only if path[0] not in names]
            if all(record["DesiredState"].get(name) == desired.get(name) for name in scope):
                raise Refused("AlreadyExists", _exists_message(schema, record["Identifier"]))


def _refuse_immutable_changes(schema: Schema, current: Model, patched: Model, data: dict[str, Any]) -> None:
    """Refuses a patch that changes a read-only or create-only property."""
    changed = schema.changed(current, patched, schema.read_only)
    if changed:
        raise _refusal("InvalidRequest",
                       f"Invalid patch update: readOnlyProperties [{', '.join(changed)}] cannot be updated")
    # A create-only property that is also write-only counts as changed if the patch has it, even with the old value,
    # because the model that was read does not have it (pulumi-aws-native issue 1866).
    changed = schema.changed(current, patched, schema.create_only)
    if changed:
        raise _refusal("NotUpdatable",
                       f"Invalid patch update: createOnlyProperties [{', '.join(changed)}] cannot be updated")
    # The handler of the type cannot tell either (ImmutabilityHelper in aws-cloudformation-resource-providers-rds).
    changed = schema.changed(current, patched, [path for path in schema.conditional_create_only
                                                if path in schema.write_only])
    if changed:
        raise Refused("NotUpdatable", f"The properties [{', '.join(changed)}] cannot be updated")
    changed = schema.changed(current, patched, schema.conditional_create_only)
    text = f"{data['Identifier']}\n{data['PatchDocument']}"
    if changed and (admin.take_fault("UPDATE", schema.type_name, text, "conditionalCreateOnly")
                    or resource_types.needs_replacement(schema.type_name, patched)):
        raise Refused("NotUpdatable", f"The properties [{', '.join(changed)}] cannot be updated in this case")


# -- provisioners ------------------------------------------------------------

def _handlers(type_name: str) -> dict[str, Any] | None:
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS.get(type_name)
    return None if handlers is None or handlers.get("is_invented") else handlers


@contextlib.contextmanager
def _new_name_seed() -> Iterator[None]:
    """Gives ministack a new seed for generated names. Otherwise two operations of one thread could create the same."""
    from ministack.services.cloudformation import provisioners

    token = provisioners._NAME_SEED.set(uuid.uuid4().hex[:8])
    try:
        yield
    finally:
        provisioners._NAME_SEED.reset(token)


def _create_with_provisioner(schema: Schema, logical_id: str, desired: Model) -> tuple[str, dict[str, Any]]:
    from ministack.services.cloudformation import provisioners

    if _handlers(schema.type_name) is None:
        return _create_generic(schema, logical_id, desired)
    with _new_name_seed():
        physical_id, attributes = provisioners._provision_resource(
            schema.type_name, logical_id, copy.deepcopy(desired), _STACK)
    return physical_id, attributes or {}


def _update_with_provisioner(schema: Schema, record: dict[str, Any], old: Model, desired: Model) -> dict[str, Any]:
    """Updates a resource in place, because Cloud Control never replaces one. Returns its new attributes."""
    from ministack.services.cloudformation import provisioners

    handlers = _handlers(schema.type_name)
    if handlers is None or old == desired:
        return {}
    arguments = (record["PhysicalId"], copy.deepcopy(old), copy.deepcopy(desired), _STACK)
    if "update" not in handlers:
        physical_id, attributes = provisioners._update_resource(
            schema.type_name, *arguments, record["LogicalId"], record["Attributes"])
    elif handlers.get("update_with_logical_id"):
        physical_id, attributes = handlers["update"](*arguments, record["LogicalId"])
    else:
        physical_id, attributes = handlers["update"](*arguments)
    if physical_id != record["PhysicalId"]:
        logger.warning("The update of %s %s changed its physical id to %s", schema.type_name, record["PhysicalId"],
                       physical_id)
        record["PhysicalId"] = physical_id
    return attributes or {}


def _physical_id(type_name: str, identifier: str) -> str:
    """Returns the name by which the provisioners know a resource that was created through its service."""
    return identifier.rsplit("/", 1)[-1] if type_name == "AWS::Events::Rule" else identifier


def _delete_with_provisioner(schema: Schema, record: dict[str, Any] | None, identifier: str, model: Model) -> None:
    from ministack.services.cloudformation import provisioners

    if _handlers(schema.type_name) is not None:
        physical_id = record["PhysicalId"] if record else _physical_id(schema.type_name, identifier)
        provisioners._delete_resource(schema.type_name, physical_id, schemas.without(model, schema.read_only), _STACK,
                                      record["LogicalId"] if record else identifier)


def _create_generic(schema: Schema, logical_id: str, desired: Model) -> tuple[str, dict[str, Any]]:
    """Creates a resource of a type without an emulated service. Returns an identifier and invented attributes."""
    from ministack.core.responses import get_account_id, get_region

    unique = uuid.uuid4().hex[:17]
    kind = schema.type_name.split("::")
    name = next((str(desired[path[0]]) for path in schema.create_only + schema.primary
                 if len(path) == 1 and path[0].endswith("Name") and path[0] in desired), unique)
    attributes: dict[str, Any] = {}
    for path in schema.read_only + [path for path in schema.primary if path not in schema.read_only]:
        if len(path) != 1 or path[0] in desired:
            continue
        rules = schema.properties.get(path[0], {})
        if "$ref" in rules:
            rules = schema.document["definitions"].get(rules["$ref"].rsplit("/", 1)[-1], {})
        declared = rules.get("type", "string")
        if path[0].endswith("Arn"):
            attributes[path[0]] = (f"arn:aws:{kind[1].lower()}:{get_region()}:{get_account_id()}:"
                                   f"{kind[2].lower()}/{name}")
        elif path[0].endswith("Ip"):
            attributes[path[0]] = f"203.0.113.{int(unique[:2], 16)}"
        elif declared == "string":
            generated = f"{kind[2].lower()}-{unique}"
            if not rules.get("minLength", 0) <= len(generated) <= rules.get("maxLength", len(generated)):
                generated = str(uuid.uuid4())  # Most services whose ids have a fixed length use UUIDs.
            attributes[path[0]] = name if path[0].endswith("Name") else generated
        elif declared in ("integer", "number"):
            attributes[path[0]] = 1
        elif declared == "boolean":
            attributes[path[0]] = False
    return attributes.get(schema.primary[0][0], name), attributes


# -- HTTP --------------------------------------------------------------------

_OPERATIONS: dict[str, Callable[[dict[str, Any]], dict[str, Any]]] = {
    "CreateResource": create, "UpdateResource": update, "DeleteResource": delete, "GetResource": get,
    "ListResources": list_resources, "GetResourceRequestStatus": status, "CancelResourceRequest": cancel,
    "ListResourceRequests": list_requests,
}


def _call(action: str, data: dict[str, Any]) -> tuple[int, dict[str, str], bytes]:
    from ministack.core.responses import error_response_json, json_response

    try:
        with _lock:
            return json_response(_OPERATIONS[action](data))
    except CallError as error:
        return error_response_json(error.name, str(error), error.status)


def install() -> None:
    from ministack.core.responses import AccountRegionScopedDict, error_response_json
    from ministack.services import cloudcontrol

    cloudcontrol._client_tokens = AccountRegionScopedDict()
    get_state, load_state = cloudcontrol.get_state, cloudcontrol.load_persisted_state

    def state() -> dict[str, Any]:
        return {**get_state(), "client_tokens": cloudcontrol._client_tokens}

    def load(data: dict[str, Any]) -> None:
        load_state(data)
        if isinstance((data or {}).get("client_tokens"), AccountRegionScopedDict):
            cloudcontrol._client_tokens.update(data["client_tokens"])

    async def handle_request(method: str, path: str, headers: dict[str, str], body: bytes,
                             query_params: dict[str, Any]) -> tuple[int, dict[str, str], bytes]:
        action = headers.get("x-amz-target", "").rsplit(".", 1)[-1]
        if action not in _OPERATIONS:
            return error_response_json("UnknownOperationException", f"Unknown operation {action}", 400)
        try:
            data = json.loads(body or b"{}")
        except ValueError:
            return error_response_json("SerializationException", "The body is not JSON", 400)
        return await asyncio.to_thread(_call, action, data)

    original_reset = cloudcontrol.reset

    def reset() -> None:
        original_reset()
        cloudcontrol._client_tokens = AccountRegionScopedDict()
        admin.clear_faults()

    cloudcontrol.handle_request, cloudcontrol.reset = handle_request, reset
    cloudcontrol.get_state, cloudcontrol.load_persisted_state = state, load
