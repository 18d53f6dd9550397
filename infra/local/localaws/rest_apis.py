"""A deployment of a REST API is a snapshot of its routes, and a stage serves those of its deployment.

Sources: Amazon API Gateway Developer Guide, "Deploy REST APIs in API Gateway", and the API Reference for the conflicts.
That a stage outlives a deployment which names it: serverless/serverless, issue 6091.
"""

from __future__ import annotations

import contextlib
import contextvars
import copy
from collections.abc import Callable, Iterator
from typing import Any

from .provisioners import Properties, Refused

#: The deployment whose routes the current request sees in the place of those of the API.
_served: contextvars.ContextVar[str | None] = contextvars.ContextVar("served", default=None)


def _service() -> Any:
    from ministack.services import apigateway_v1

    return apigateway_v1


def _snapshot_key(api: str, deployment: str) -> str:
    return f"{api}/{deployment}"


@contextlib.contextmanager
def _serving(api: str, stage: str) -> Iterator[None]:
    token = _served.set(_service()._stages_v1.get(api, {}).get(stage, {}).get("deploymentId"))
    try:
        yield
    finally:
        _served.reset(token)


def _serve_snapshots() -> None:
    """Keeps the routes of each deployment beside those of its API, and shows them to requests for a stage."""
    from ministack.core.responses import AccountRegionScopedDict

    service = _service()
    deploy, execute, export = service._create_deployment, service._execute_in_scope, service._build_api_export

    def get_routes(routes: Any, api: str, default: Any = None) -> Any:
        deployment = _served.get()
        return AccountRegionScopedDict.get(routes, _snapshot_key(api, deployment) if deployment else api, default)

    def create_deployment(api: str, data: dict[str, Any]) -> Any:
        earlier = set(service._deployments_v1.get(api, {}))
        response = deploy(api, data)
        for deployment in set(service._deployments_v1.get(api, {})) - earlier:
            service._resources[_snapshot_key(api, deployment)] = copy.deepcopy(service._resources[api])
        return response

    async def execute_deployed(request: Any, api: str, stage: str, *rest: Any) -> Any:
        with _serving(api, stage):
            return await execute(request, api, stage, *rest)

    def export_deployed(api: str, stage: str, *rest: Any) -> Any:
        with _serving(api, stage):
            return export(api, stage, *rest)

    service._resources = type("Routes", (AccountRegionScopedDict,), {"get": get_routes})()
    service._create_deployment, service._execute_in_scope = create_deployment, execute_deployed
    service._build_api_export = export_deployed


def _routes(properties: Properties) -> dict[str, Any]:
    routes: dict[str, Any] | None = _service()._resources.get(properties.get("RestApiId", ""))
    if routes is None:
        raise Refused("NotFound", "Invalid API identifier specified")
    return routes


def _route(properties: Properties, name: str) -> dict[str, Any]:
    route: dict[str, Any] | None = _routes(properties).get(properties.get(name, ""))
    if route is None:
        raise Refused("NotFound", "Invalid Resource identifier specified")
    return route


def _check_resource(properties: Properties) -> None:
    place = (_route(properties, "ParentId")["id"], properties.get("PathPart"))
    if any((route.get("parentId"), route.get("pathPart")) == place for route in _routes(properties).values()):
        raise Refused("AlreadyExists", f"Another resource with the same parent already has this name: {place[1]}")


def _check_method(properties: Properties) -> None:
    if properties.get("HttpMethod") in _route(properties, "ResourceId").get("resourceMethods", {}):
        raise Refused("AlreadyExists", "Method already exists for this resource")


def _check_deployment(properties: Properties) -> None:
    if not any(route.get("resourceMethods") for route in _routes(properties).values()):
        raise Refused("InvalidRequest", "The REST API doesn't contain any methods")


def _check_stage(properties: Properties) -> None:
    api = properties.get("RestApiId", "")
    if properties.get("StageName") in _service()._stages_v1.get(api, {}):
        raise Refused("AlreadyExists", "Stage already exists")
    if properties.get("DeploymentId") not in _service()._deployments_v1.get(api, {}):
        raise Refused("NotFound", "Invalid Deployment identifier specified")


def _refuse_to_delete_served_deployments(handlers: dict[str, Any]) -> None:
    create, delete = handlers["create"], handlers["delete"]
    # The stages that deployments have created, by API and name.
    implicit_stages: set[tuple[str, str]] = set()

    def create_and_note_stage(logical_id: str, properties: Properties, *rest: Any) -> Any:
        api, name = properties.get("RestApiId", ""), properties.get("StageName")
        is_new = name not in _service()._stages_v1.get(api, {})
        created = create(logical_id, properties, *rest)
        if name and is_new:
            implicit_stages.add((api, name))
        return created

    def delete_unless_served(deployment: str, properties: Properties) -> None:
        api = properties.get("RestApiId", "")
        stages = _service()._stages_v1.get(api, {})
        serving = [name for name, stage in stages.items() if stage["deploymentId"] == deployment]
        if set(serving) - {properties.get("StageName")}:
            raise Refused("InvalidRequest", "Active stages pointing to this deployment must be moved or deleted")

        for name in serving:
            # Somebody else's stage stays, and goes on serving the deployment. The source does not say whether that also
            # holds for a stage that a deployment has created, so the emulator does what could harm an app.
            if (api, name) not in implicit_stages:
                return
            implicit_stages.remove((api, name))
            _service()._delete_stage(api, name)
        delete(deployment, properties)
        _service()._resources.pop(_snapshot_key(api, deployment), None)

    handlers.update(create=create_and_note_stage, delete=delete_unless_served)


def _overwrite(api: str, definition: dict[str, Any]) -> None:
    """Replaces the routes of an API by those of a definition, as ``PutRestApi`` does in the mode ``overwrite``."""
    service, routes = _service(), _routes({"RestApiId": api})
    for identifier, route in list(routes.items()):
        route["resourceMethods"] = {}
        if route["path"] != "/":
            del routes[identifier]
    schemes = service._import_security_schemes(api, definition)
    for path, item in definition.get("paths", {}).items():
        service._import_path_item(api, path, item, schemes, definition.get("security"))


def _update_definitions_in_place(handlers: dict[str, Any]) -> None:
    """A new ``Body`` needs no interruption (CloudFormation Template Reference, ``AWS::ApiGateway::RestApi``)."""
    update = handlers["update"]

    def update_in_place(api: str, old: Properties, new: Properties, *rest: Any, **named: Any) -> Any:
        if isinstance(new.get("Body"), dict) and new["Body"] != old.get("Body"):
            _overwrite(api, new["Body"])
        return update(api, {**old, "Body": new.get("Body")}, new, *rest, **named)

    handlers["update"] = update_in_place


def install() -> None:
    from ministack.services.cloudformation import provisioners

    from .provisioners import _check_before_create

    _serve_snapshots()
    handlers = provisioners._RESOURCE_HANDLERS
    checks: dict[str, Callable[[Properties], None]] = {
        "Resource": _check_resource, "Method": _check_method, "Deployment": _check_deployment, "Stage": _check_stage}
    for kind, check in checks.items():
        _check_before_create(handlers[f"AWS::ApiGateway::{kind}"], check)
    _refuse_to_delete_served_deployments(handlers["AWS::ApiGateway::Deployment"])
    _update_definitions_in_place(handlers["AWS::ApiGateway::RestApi"])
