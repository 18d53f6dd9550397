"""Settings and fault rules, and the HTTP paths through which tests change them.

``/_local/faults``    GET lists the rules, POST adds one rule or a list of rules, DELETE removes all.
``/_local/settings``  GET returns the settings, POST changes some, DELETE restores the defaults.
``/_local/durations`` GET returns how long AWS takes.
``/_local/types``     GET returns the types that Cloud Control reads from an emulated service.

Requests to these paths need no signature.
"""

from __future__ import annotations

import dataclasses
import json
import os
import threading
from typing import Any

MODES = ("event", "call", "conditionalCreateOnly", "delay", "replace", "stack")
OPERATIONS = ("CREATE", "UPDATE", "DELETE", "READ", "LIST", "STATUS")


@dataclasses.dataclass
class Settings:
    """Settings that tests can change while the server runs."""

    #: Seconds that an operation of Cloud Control takes.
    cloud_control_delay: float = float(os.environ.get("CC_DELAY", "0.1"))
    #: How long AWS takes in all that ``durations.py`` knows: 1 is as long as the real one, and 0 is not at all.
    time_factor: float = float(os.environ.get("TIME_FACTOR", "0"))
    #: How Cloud Control refuses an invalid model, the change of a create-only property, or an update of a missing
    #: resource: "call" fails the call itself, and "event" accepts the call and reports a FAILED event.
    cloud_control_refusals: str = "call"
    #: Whether two resources of one function or API cannot change at the same time.
    resource_conflicts: bool = True
    #: Whether Cloud Control adds values to the models of some types when it reads them.
    added_values: bool = True
    #: Whether GetResource returns some values in another form than they were given.
    own_forms: bool = True
    #: Whether an update of a function has to contain its code.
    lambda_code_in_updates: bool = True
    #: Whether the first GetResource for a new resource of some types does not find it.
    late_resources: bool = True
    #: Whether GetResource finds resources of some types before their create has ended. AWS does not promise it.
    early_reads: bool = True
    #: Whether Cloud Control refuses to delete a subscription that its receiver has not confirmed.
    pending_subscriptions: bool = True
    #: Whether Cloud Control finds the schedules of EventBridge Scheduler only in the group `default`.
    default_schedule_group_only: bool = True
    #: Whether Cloud Control supports types for which the emulator has no service. It only stores their models.
    generic_types: bool = os.environ.get("CC_GENERIC_TYPES", "true").lower() == "true"
    #: After how many seconds other services see a change of a role or of its policies.
    iam_delay: float = float(os.environ.get("IAM_DELAY", "0.5"))
    #: After how many seconds Cloud Control finds a resource that was created through the API of its service.
    resource_delay: float = 0.3
    #: For how many seconds after versioning was first enabled for a bucket new objects are missing when they are read
    #: first, and the first conditional write to an empty folder fails.
    s3_settling: float = 900.0
    #: For how many seconds the name of a deleted queue cannot be used.
    queue_name_delay: float = 0.0
    #: For how many seconds services still know a deleted queue, topic or target of a rule.
    deletion_delay: float = 0.0
    #: How many seconds longer an update of a function's code or settings takes.
    slow_updates: float = 0.0
    #: How many seconds longer a function is pending after a direct create.
    slow_creates: float = 0.0
    #: How many of the next functions in a VPC fail after a direct create, because Lambda does not see their permissions.
    failing_creates: int = 0
    #: For how many seconds DynamoDB fills a new index.
    backfill: float = 0.0
    #: The types of which Cloud Control refuses every update, separated by spaces.
    unpatchable_types: str = ""
    #: A text in the names of the functions that Lambda has to reactivate.
    inactive_functions: str = ""
    #: A text in the names of the stacks whose templates fail the validation of CloudFormation.
    invalid_stacks: str = ""
    #: The quota of concurrent executions of Lambda.
    concurrent_executions: int = 1000
    #: How many builds of a project CodeBuild sorts.
    sorted_builds: int = 100
    #: Whether resources get the attributes that their emulated service lacks.
    made_up_attributes: bool = False
    #: Whether IAM judges only the action of a request whose resource it cannot tell.
    allow_unknown_resources: bool = False
    #: Whether a build ignores its Dockerfile, and makes an image without files.
    empty_images: bool = False
    #: Whether each account has the roles with which the CDK CLI looks up context values.
    lookup_roles: bool = False
    #: Whether service control policies deny what ``guardrails.py`` lists.
    guardrails: bool = False
    #: The only region in which a service control policy allows CloudFormation, unless it is empty.
    allowed_region: str = ""
    #: How many reads of Secrets Manager miss each new version of a secret.
    stale_secret_reads: int = 0
    #: How many seconds a minute takes for rules of EventBridge that have a rate as their schedule.
    schedule_minute: float = 60.0
    #: Whether the first page of ListExports is empty, although another page follows.
    empty_first_page: bool = False
    literal_exports: bool = True
    #: How many events the history of a Standard execution can have before the execution fails.
    history_limit: int = 25_000
    #: How many bytes the input or output of a state, task or execution can have.
    state_data_limit: int = 262_144
    #: The file to which ``traffic.py`` appends what the emulator sees, unless it is empty.
    traffic_file: str = ""

    def change(self, values: dict[str, Any]) -> None:
        fields = {field.name: field for field in dataclasses.fields(self)}
        for name, value in values.items():
            if name not in fields:
                raise ValueError(f"There is no setting {name!r}. The settings are {', '.join(fields)}.")
            kind = type(fields[name].default)
            if kind is float and isinstance(value, int) and not isinstance(value, bool):
                value = float(value)
            if type(value) is not kind:
                raise ValueError(f"The setting {name!r} must be of type {kind.__name__}.")
            if name == "cloud_control_refusals" and value not in ("event", "call"):
                raise ValueError("The setting 'cloud_control_refusals' must be 'event' or 'call'.")
        for name, value in values.items():
            setattr(self, name, float(value) if type(fields[name].default) is float else value)


@dataclasses.dataclass
class Fault:
    """A rule that says which calls of Cloud Control fail or take longer, in which way, and how often."""

    type: str = ""  #: the resource type; empty matches all types
    operation: str = ""  #: one of OPERATIONS; empty matches all operations
    match: str = ""  #: a part of the identifier, the desired state or the patch document
    times: int | None = 1  #: how many calls the rule applies to; None for all
    mode: str = "event"  #: one of MODES, which README.md explains
    after: bool = False  #: whether the operation takes effect before the failure is reported
    error: dict[str, Any] = dataclasses.field(default_factory=dict)
    delay: float | None = None  #: seconds that the operation takes, instead of `cloud_control_delay`
    hits: int = 0  #: how many calls the rule has been applied to

    def __post_init__(self) -> None:
        if self.mode not in MODES:
            raise ValueError(f"The mode of a fault must be one of {', '.join(MODES)}.")
        if self.operation and self.operation not in OPERATIONS:
            raise ValueError(f"The operation of a fault must be one of {', '.join(OPERATIONS)}.")
        if self.mode == "delay" and self.delay is None:
            raise ValueError("A fault of the mode 'delay' needs a delay.")
        if self.mode == "event" and self.operation in ("READ", "LIST", "STATUS"):
            raise ValueError(f"{self.operation} has no event that could fail: use the mode 'call'.")

    def fits(self, operation: str, type_name: str, text: str) -> bool:
        return ((not self.type or self.type == type_name) and (not self.operation or self.operation == operation)
                and self.match in text and (self.times is None or self.hits < self.times)
                and not (self.mode == "event" and operation in ("READ", "LIST", "STATUS")))


settings = Settings()
_faults: list[Fault] = []
_lock = threading.Lock()


def take_fault(operation: str, type_name: str, text: str, *modes: str) -> Fault | None:
    """Finds the first rule of these modes that matches a call, and counts the call for it."""
    with _lock:
        for fault in _faults:
            if fault.mode in modes and fault.fits(operation, type_name, text):
                fault.hits += 1
                return fault
    return None


def clear_faults() -> None:
    with _lock:
        _faults.clear()


def _reset_settings() -> None:
    for field in dataclasses.fields(Settings):
        setattr(settings, field.name, field.default)


def _answer(status: int, body: Any) -> tuple[int, dict[str, str], bytes]:
    return status, {"Content-Type": "application/json"}, json.dumps(body).encode()


def handle(path: str, method: str, body: bytes) -> tuple[int, dict[str, str], bytes] | None:
    """Answers a request to one of the paths of this module. Returns None for all other paths."""
    if path == "/_local/durations":
        from . import durations

        return _answer(200, durations.document())
    if path == "/_local/types":
        from . import live

        return _answer(200, {"served": sorted(live.READERS)})
    if path not in ("/_local/faults", "/_local/settings"):
        return None
    try:
        data = json.loads(body) if body else None
        if path == "/_local/settings":
            if method == "POST":
                settings.change(data or {})
            elif method == "DELETE":
                _reset_settings()
            return _answer(200, dataclasses.asdict(settings))
        if method == "POST":
            rules = [Fault(**rule) for rule in (data if isinstance(data, list) else [data])]
            with _lock:
                _faults.extend(rules)
        elif method == "DELETE":
            clear_faults()
        with _lock:
            return _answer(200, {"faults": [dataclasses.asdict(fault) for fault in _faults]})
    except (TypeError, ValueError) as error:
        return _answer(400, {"message": str(error)})


def install() -> None:
    """Adds the paths of this module to those for the configuration of ministack."""
    from ministack import app

    original = app._handle_admin_config_request

    async def handle_admin(path: str, method: str, body: bytes) -> Any:
        return handle(path, method, body) or await original(path, method, body)

    app._handle_admin_config_request = handle_admin
