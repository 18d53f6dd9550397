"""IAM: permissions are checked for the resources that a request names, and `aws:PrincipalArn` is the ARN of a role.

ministack does not find the resources in requests for a repository of ECR, or for SSM parameters by their path or in a
list. A policy that allows only some repositories or parameters would then deny these requests.

Services that act with a role of the user, such as Step Functions, ask this module whether the role may do so.

Other services see a change of a role or of its policies only after `iam_delay` (AWS IAM User Guide, "Changes that I
make are not always immediately visible"). Changes that CloudFormation makes are visible at once, because a stack needs
longer than IAM.

For a caller that has assumed a role, `aws:PrincipalArn` is the ARN of the role and not that of the session (AWS IAM
User Guide, "AWS global condition context keys").
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from typing import Any

from . import admin

Role = dict[str, Any]

#: What other services may still see of the roles that were changed lately. For each account and name, it has the times
#: of the changes, and the role before each of them, or None if the role did not exist.
_former: dict[tuple[str, str], list[tuple[float, Role | None]]] = {}
#: When each instance profile got its role.
_profiles: dict[str | None, float] = {}
#: Matches the ARN of a role, with its account and its name as groups.
_ROLE_ARN = re.compile(r"(arn:aws:iam::(\d{12}):role/(?:[\w+=,.@-]+/)*([\w+=,.@-]+))")
_CHANGES = ("CreateRole", "DeleteRole", "UpdateAssumeRolePolicy", "PutRolePolicy", "DeleteRolePolicy",
            "AttachRolePolicy", "DetachRolePolicy")


def _named_resource(service: str, body: bytes) -> str | None:
    """Returns the last part of the ARN of the resource that a request names, or None if it does not name one."""
    try:
        request = json.loads(body or b"{}")
        if service == "ecr":
            if "resourceArn" in request:
                return request["resourceArn"].split(":", 5)[5]
            names = request.get("repositoryNames") or [request.get("repositoryName")]
            return f"repository/{names[0]}" if len(names) == 1 and names[0] else None
        if service == "codebuild":
            # Builds have the permissions of their project, whose name is the first part of their ids.
            projects = {identifier.partition(":")[0] for identifier in request.get("ids") or []}
            return f"project/{projects.pop()}" if len(projects) == 1 else None
        if service == "logs":
            # Policies name a log group with `:*` at the end (CloudWatch Logs user guide, "Log group ARNs").
            group = request.get("logGroupName")
            return f"log-group:{group}:log-stream:{request.get('logStreamName', '')}" if group else None
        # The common beginning of their names stands for several parameters. A policy that allows all names below a path
        # also allows this one.
        name = request.get("Path") or os.path.commonprefix(request.get("Names") or [])
        return f"parameter/{name.strip('/')}" if name else None
    except (ValueError, AttributeError, TypeError, IndexError):
        return None


def _role_of_session(session: str) -> str:
    """Returns the ARN of the role to which a session belongs. Returns the ARN of any other principal unchanged."""
    from ministack.services import iam

    kind, _, rest = session.partition(":assumed-role/")
    if not rest:
        return session
    name = rest.split("/")[0]
    role = iam._roles.get(name)
    return role["Arn"] if role else f"arn:aws:iam::{kind.rsplit(':', 1)[-1]}:role/{name}"


def _copies() -> dict[tuple[str, str], Role]:
    from ministack.services import iam

    return {key: {"AssumeRolePolicyDocument": role["AssumeRolePolicyDocument"],
                  "InlinePolicies": dict(role["InlinePolicies"]), "AttachedPolicies": list(role["AttachedPolicies"])}
            for key, role in list(iam._roles._data.items())}


@contextlib.contextmanager
def delayed_changes() -> Iterator[None]:
    """Lets other services see the changes of roles that are made in this context only after `iam_delay`."""
    before = _copies()
    yield
    now, after = time.time(), _copies()
    for key in before.keys() | after.keys():
        if before.get(key) != after.get(key):
            recent = [change for change in _former.get(key, []) if change[0] > now - admin.settings.iam_delay]
            _former[key] = [*recent, (now, before.get(key))]


def visible_role(name: str, account: str) -> Role | None:
    """Returns a role as other services see it now, or None if they see none."""
    from ministack.services import iam

    for changed, role in _former.get((account, name), []):
        if changed > time.time() - admin.settings.iam_delay:
            return role
    return iam._roles.get_scoped(account, None, name)


def trusts(role: str | None, service: str) -> bool:
    """Returns whether a service may assume the role with this ARN, as far as the service can see."""
    from ministack.core.responses import get_account_id

    found = visible_role((role or "").rsplit("/", 1)[-1], get_account_id())
    return found is not None and service in json.dumps(found["AssumeRolePolicyDocument"])


def new_role_in(value: Any) -> str | None:
    """Returns the ARN of a role in a JSON value that other services do not see yet, or None if there is none."""
    from ministack.services import iam

    for arn, account, name in _ROLE_ARN.findall(json.dumps(value)):
        if visible_role(name, account) is None and iam._roles.contains_scoped(account, None, name):
            return arn
    return None


def is_new_profile(name: str | None) -> bool:
    """Returns whether EC2 does not know the role of an instance profile yet. An instance then starts without it.

    Source: Amazon EC2 User Guide, "IAM roles for Amazon EC2", on the time that a new profile needs.
    """
    return time.time() < _profiles.get(name, 0) + admin.settings.iam_delay


def _role_policies(name: str, account: str) -> list[Any]:
    """Returns the statements of the policies of a role that are in effect."""
    from ministack.core import iam_evaluator

    role = visible_role(name, account) or {"InlinePolicies": {}, "AttachedPolicies": []}
    documents = [*role["InlinePolicies"].values(), *(
        iam_evaluator._resolve_managed_policy_document(arn, account) for arn in role["AttachedPolicies"])]
    return [iam_evaluator.parse_policy_document(document) for document in documents if document]


def _delay_changes() -> None:
    from ministack.core import iam_evaluator
    from ministack.services import iam

    def delayed(handler: Callable[[Any], Any]) -> Callable[[Any], Any]:
        def change(parameters: Any) -> Any:
            with delayed_changes():
                return handler(parameters)

        return change

    for action in _CHANGES:
        iam._IAM_HANDLERS[action] = delayed(iam._IAM_HANDLERS[action])
    add_role = iam._IAM_HANDLERS["AddRoleToInstanceProfile"]

    def add_role_to_profile(parameters: Any) -> Any:
        _profiles[iam._p(parameters, "InstanceProfileName")] = time.time()
        return add_role(parameters)

    iam._IAM_HANDLERS["AddRoleToInstanceProfile"] = add_role_to_profile
    iam_evaluator._gather_role_policies = _role_policies
    original_reset = iam.reset

    def reset() -> None:
        original_reset()
        _former.clear()

    iam.reset = reset


def access_denied_message(role: str, session: str, action: str, resource: str) -> str | None:
    """Returns why a session of a role may not do `action`, as AWS says it, or None if the policies allow it."""
    from ministack.core import iam_evaluator
    from ministack.core.responses import get_account_id, get_region
    from ministack.services import iam

    account, name = get_account_id(), role.rsplit("/", 1)[-1]
    principal = f"arn:aws:sts::{account}:assumed-role/{name}/{session[:64]}"
    decision = iam_evaluator.evaluate(
        iam_evaluator.EvalContext(principal_arn=principal, principal_type="AssumedRole", principal_account=account,
                                  action=action, resource_arn=resource, region=get_region()),
        iam_evaluator._gather_role_policies(name, account),
        *iam_evaluator._permissions_boundary(iam._roles, name, account)).decision
    if decision == "Allow":
        return None
    return (f"User: {principal} is not authorized to perform: {action} on resource: {resource} because no "
            f"identity-based policy allows the {action} action")


def _keep_empty_descriptions() -> None:
    """Lets an empty description remove that of a role. ministack drops all empty parameters."""
    from ministack.services import iam

    parse = iam.parse_qs
    iam.parse_qs = lambda form: {name: values for name, values in parse(form, keep_blank_values=True).items()
                                 if any(values) or name == "Description"}


def install() -> None:
    from ministack.core import iam_actions, iam_evaluator

    _delay_changes()
    _keep_empty_descriptions()
    resolve = iam_evaluator._resolve_condition_key

    def resolve_condition_key(key: str, context: Any) -> Any:
        found = resolve(key, context)
        return _role_of_session(found) if key.lower() == "aws:principalarn" and isinstance(found, str) else found

    iam_evaluator._resolve_condition_key = resolve_condition_key

    lambda_action = iam_actions._lambda_action

    def action_of_lambda(method: str, path: str) -> Any:
        action = lambda_action(method, path)
        return "GetFunctionConcurrency" if (method, action) == ("GET", "PutFunctionConcurrency") else action

    iam_actions._lambda_action = action_of_lambda

    original = iam_actions.extract_resource_arn

    def extract_resource_arn(service: str, method: str, path: str, headers: dict[str, str], body: bytes,
                             query_params: dict[str, Any], region: str, account_id: str) -> str:
        name = _named_resource(service, body) if service in ("codebuild", "ecr", "logs", "ssm") else None
        if name:
            registry = json.loads(body).get("registryId") if service == "ecr" else None
            return f"arn:aws:{service}:{region}:{registry or account_id}:{name}"
        return original(service, method, path, headers, body, query_params, region, account_id)

    iam_actions.extract_resource_arn = extract_resource_arn
