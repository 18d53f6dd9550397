"""A review function for cdkd: it refuses new IAM users, and deploys that lose data."""

from typing import Any


def handler(event: dict[str, Any], _context: object) -> dict[str, Any]:
    if event["formatVersion"] != 1:
        return {"allow": False, "reasons": ["this function does not know the format of the plan"]}
    reasons = []
    for stack in event["stacks"]:
        for resource in stack["resources"]:
            name = f"{stack['stack']}.{resource['id']}"
            if resource["type"] == "AWS::IAM::User" and resource["operation"] == "create":
                reasons.append(f"{name} is an IAM user; use a role")
            if resource.get("losesData") and event["action"] == "deploy":
                reasons.append(f"{name} would lose its data")
    return {"allow": not reasons, "reasons": reasons}
