"""``UpdateStateMachine`` returns the new revision, as its model says."""

from __future__ import annotations

import json
from typing import Any


def install() -> None:
    from ministack.core.responses import json_response
    from ministack.services import stepfunctions

    update = stepfunctions._update_state_machine

    def update_with_revision(request: dict[str, Any]) -> Any:
        status, headers, body = update(request)
        if status != 200:
            return status, headers, body
        revision = stepfunctions._state_machines[request["stateMachineArn"]]["revisionId"]
        return json_response({**json.loads(body), "revisionId": revision})

    stepfunctions._update_state_machine = update_with_revision
