"""CloudFormation: updates of resources that it has imported, and the length of stack policies.

A handler gets the identifier of its resource although no template has it, and changes what differs between the two
templates. Sources: CloudFormation CLI User Guide, "Resource type handler contract"; AWS CloudFormation API Reference,
``SetStackPolicy``.
"""

from __future__ import annotations

from typing import Any

from . import admin, cloudcontrol, schemas

Json = dict[str, Any]

_LONGEST_POLICY = 16_384
#: The types whose physical id is ``name|id|scope`` (AWS CloudFormation Template Reference, "Ref" of each type).
_WAF_TYPES = ("AWS::WAFv2::IPSet", "AWS::WAFv2::RegexPatternSet", "AWS::WAFv2::RuleGroup")


def record_of_import(stack: Json, logical_id: str, physical_id: str) -> Json | None:
    """Returns what Cloud Control has stored about a resource that a stack has imported."""
    entry = stack.get("_imported", {}).get(logical_id)
    if entry is None or entry["PhysicalId"] != physical_id or stack.get("ParentId"):
        return None

    service = cloudcontrol._emulated_service()
    record: Json | None = service._resources.get(service._resource_key(entry["TypeName"], entry["Identifier"]))
    return record


def _note_imports(stack: Json, change_set: Json) -> None:
    from ministack.services.cloudformation import engine

    for entry in change_set["_resources_to_import"]:
        logical_id, schema = entry["LogicalResourceId"], schemas.load(entry["ResourceType"])
        resource = stack["_resources"].get(logical_id)
        if schema is None or resource is None:
            continue

        resource["Properties"], resource["_dynamic"] = engine._resolve_dynamic_references(resource["Properties"])
        parts = [entry["ResourceIdentifier"].get("/".join(path), "") for path in schema.primary]
        stack.setdefault("_imported", {})[logical_id] = {
            "TypeName": schema.type_name, "Identifier": "|".join(parts), "PhysicalId": resource["PhysicalResourceId"]}


def _generated_names(stack: Json, logical_id: str, physical_id: str, named: set[str]) -> Json:
    """Returns the fixed names of an imported resource that its templates leave out."""
    entry = stack.get("_imported", {}).get(logical_id)
    schema = schemas.load(entry["TypeName"]) if entry and entry["PhysicalId"] == physical_id else None
    if schema is None:
        return {}

    model = cloudcontrol._full_model(schema, entry["Identifier"]) or {}
    return {name: value for name, value in model.items()
            if name not in named and (name,) in schema.create_only and name.endswith(("Name", "Identifier"))}


def _changed_tags(present: Any, old: Any, new: Any) -> Any:
    if isinstance(present, dict):
        return {**{key: value for key, value in present.items() if key not in (old or {})}, **(new or {})}

    keys = {tag.get("Key") for tag in [*(old or []), *(new or [])]}
    return [*(tag for tag in present if tag.get("Key") not in keys), *(new or [])]


def _apply(state: Json, old: Json, new: Json) -> None:
    for name in {*old, *new}:
        if old.get(name) == new.get(name):
            continue
        if name == "Tags" and state.get(name):
            state[name] = _changed_tags(state[name], old.get(name), new.get(name))
        elif name in new:
            state[name] = new[name]
        else:
            state.pop(name, None)


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation import changesets, provisioners, stacks
    from ministack.services.cloudformation.helpers import _error, _p

    import_all, update = changesets._import_resources_async, stacks._update_resource
    import_one = changesets._import_resource
    set_policy = cloudformation._ACTION_HANDLERS["SetStackPolicy"]

    def import_with_physical_id(type_name: str, identifier: dict[str, str]) -> tuple[str, Json]:
        physical_id, attributes = import_one(type_name, identifier)
        if type_name in _WAF_TYPES:
            physical_id = "|".join(identifier[name] for name in ("Name", "Id", "Scope"))
        return physical_id, attributes

    async def import_and_note(change_set: Json, stack: Json, is_new: bool) -> None:
        await import_all(change_set, stack, is_new)
        _note_imports(stack, change_set)

    def update_imported(type_name: str, physical_id: str, old: Json, new: Json, name: str, logical_id: str,
                        *rest: Any) -> Any:
        if old == new:
            return update(type_name, physical_id, old, new, name, logical_id, *rest)
        if fault := admin.take_fault("UPDATE", type_name, str(new), "stack"):
            raise ValueError(fault.error["StatusMessage"])

        stack = cloudformation._stacks.get(name, {})
        names = _generated_names(stack, logical_id, physical_id, {*old, *new})
        if names and provisioners._replacing_change(type_name, old, new):
            return provisioners._replace_resource(type_name, physical_id, old, new, name, logical_id)

        updated = update(type_name, physical_id, {**old, **names}, {**new, **names}, name, logical_id, *rest)
        if record := record_of_import(stack, logical_id, updated[0]):
            _apply(record["DesiredState"], old, new)
            record["Attributes"] = {key: value for key, value in {**record["Attributes"], **updated[1]}.items()
                                    if key not in old and key not in new}
        return updated

    def set_short_policy(params: Json) -> Any:
        if len(_p(params, "StackPolicyBody")) > _LONGEST_POLICY:
            return _error("ValidationError", f"The stackPolicyBody may have {_LONGEST_POLICY} characters.")
        return set_policy(params)

    changesets._import_resources_async = import_and_note
    changesets._import_resource = import_with_physical_id
    stacks._update_resource = update_imported
    cloudformation._ACTION_HANDLERS["SetStackPolicy"] = set_short_policy
