"""Cloud Control reads the policy of a bucket from S3. Its physical id is the name of the bucket, which has to exist."""

from __future__ import annotations

from typing import Any

from . import live
from .provisioners import Properties, Refused, _check_before_create

_TYPE = "AWS::S3::BucketPolicy"


def _check_bucket_exists(properties: Properties) -> None:
    from ministack.services import s3

    if properties["Bucket"] not in s3._buckets:
        raise Refused("NotFound", "The specified bucket does not exist (Service: S3, Status Code: 404)")


def _read(parts: live.Parts) -> live.Model | None:
    from ministack.services import s3

    policy = s3._bucket_policies.get(parts["Bucket"])
    return {**parts, "PolicyDocument": live._parsed_json(policy)} if policy else None


def _all() -> list[live.Parts]:
    from ministack.services import s3

    return [{"Bucket": name} for name in s3._bucket_policies]


def install() -> None:
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS[_TYPE]
    create, update = handlers["create"], handlers["update"]

    def create_policy(logical_id: str, properties: Properties, stack: str) -> tuple[str, dict[str, Any]]:
        create(logical_id, properties, stack)
        return properties["Bucket"], {}

    def update_policy(bucket: str, old: Properties, new: Properties, stack: str) -> tuple[str, dict[str, Any]]:
        update(bucket, old, new, stack)
        return new["Bucket"], {}

    handlers.update(create=create_policy, update=update_policy)
    _check_before_create(handlers, _check_bucket_exists)
    live.READERS[_TYPE] = live.Reader(_read, live._identifier_from("Bucket"), _all, frozenset({"PolicyDocument"}))
