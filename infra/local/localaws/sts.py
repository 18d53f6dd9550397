"""STS: to assume a role of another account, the policies of the caller have to allow it too.

Source: IAM User Guide, "Cross-account policy evaluation logic".
"""

from __future__ import annotations

from typing import Any


def install() -> None:
    from ministack.core import iam_evaluator

    is_trusted = iam_evaluator.evaluate_trust_policy

    def may_assume(trust: Any, caller: str, context: Any = None) -> bool:
        if not is_trusted(trust, caller, context):
            return False
        if context is None or f":{context.principal_account}:" in context.resource_arn:
            return True
        if ":assumed-role/" in caller:
            policies = iam_evaluator._gather_role_policies(caller.split("/")[1], context.principal_account)
        elif ":user/" in caller:
            policies = iam_evaluator._gather_user_policies(caller.rsplit("/", 1)[-1], context.principal_account)
        else:
            return True
        return bool(iam_evaluator.evaluate(context, policies).decision == "Allow")

    iam_evaluator.evaluate_trust_policy = may_assume
