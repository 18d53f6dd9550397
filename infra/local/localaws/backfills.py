"""DynamoDB: a new index is still being filled when its update has ended, and no other index can change meanwhile.

Sources: the schema of ``AWS::DynamoDB::Table``; cloudformation-coverage-roadmap issue 1075.
"""

from __future__ import annotations

import copy
import time
from typing import Any

from . import admin, cloudcontrol
from .provisioners import Properties, Refused
from .schemas import Schema

_INDEXES = "GlobalSecondaryIndexes"

#: The newest index of each table, and when it becomes active.
_newest: dict[str, tuple[str, float]] = {}


def _being_filled(table: str) -> str | None:
    name, until = _newest.get(table, ("", 0.0))
    return name if time.time() < until else None


def install() -> None:
    from ministack.services import dynamodb

    update, describe = cloudcontrol._update_with_provisioner, dynamodb._table_description

    def update_indexes(schema: Schema, record: dict[str, Any], old: Properties, desired: Properties) -> dict[str, Any]:
        table = record["Identifier"]
        before, after = ({index["IndexName"] for index in model.get(_INDEXES, [])} for model in (old, desired))
        if before == after:
            return update(schema, record, old, desired)

        unfinished = _being_filled(table)
        if unfinished and before ^ after != {unfinished}:
            raise Refused("ServiceLimitExceeded", "Only one index of a table can be created or deleted at a time.")

        attributes = update(schema, record, old, desired)
        _newest.pop(table, None)
        for name in after - before:
            _newest[table] = (name, time.time() + admin.settings.backfill)
        return attributes

    def describe_indexes(table: str, *rest: Any, **named: Any) -> Any:
        description = describe(table, *rest, **named)
        if unfinished := _being_filled(table):
            description = copy.deepcopy(description)
            for index in description.get(_INDEXES, []):
                if index["IndexName"] == unfinished:
                    index.update(IndexStatus="CREATING", Backfilling=True)
        return description

    cloudcontrol._update_with_provisioner, dynamodb._table_description = update_indexes, describe_indexes
