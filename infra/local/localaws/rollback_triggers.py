"""CloudFormation: a stack has the rollback triggers with which it was created. They roll nothing back.

Source: AWS CloudFormation API Reference, ``RollbackConfiguration``.
"""

from __future__ import annotations

from typing import Any
from xml.sax.saxutils import escape

_TRIGGER = "RollbackConfiguration.RollbackTriggers.member."


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation.helpers import _p

    actions = cloudformation._ACTION_HANDLERS
    create, describe = actions["CreateStack"], actions["DescribeStacks"]

    def create_stack(request: dict[str, Any]) -> Any:
        response = create(request)
        alarms = [_p(request, name) for name in request if name.startswith(_TRIGGER) and name.endswith(".Arn")]
        if response[0] == 200 and alarms:
            minutes = _p(request, "RollbackConfiguration.MonitoringTimeInMinutes") or "0"
            cloudformation._stacks[_p(request, "StackName")].update(_alarms=alarms, _monitoring=minutes)
        return response

    def describe_stacks(request: dict[str, Any]) -> Any:
        status, headers, body = describe(request)
        for stack in [stack for stack in list(cloudformation._stacks.values()) if "_alarms" in stack]:
            known = f"<StackId>{stack['StackId']}</StackId>"
            members = "".join(f"<member><Arn>{escape(alarm)}</Arn><Type>AWS::CloudWatch::Alarm</Type></member>"
                              for alarm in stack["_alarms"])
            triggers = (f"<RollbackConfiguration><RollbackTriggers>{members}</RollbackTriggers>"
                        f"<MonitoringTimeInMinutes>{stack['_monitoring']}</MonitoringTimeInMinutes>"
                        "</RollbackConfiguration>")
            body = body.replace(known.encode(), (known + triggers).encode())
        return status, headers, body

    actions.update({"CreateStack": create_stack, "DescribeStacks": describe_stacks})
