"""Systems Manager has the public parameters with the ids of machine images that CDK's `MachineImage` looks up.

Source: AWS Systems Manager User Guide, "Calling AMI public parameters".
"""

from __future__ import annotations

import hashlib
import re
from typing import Any

from ministack.services import ssm

_IMAGE = re.compile(r"/aws/service/(ami-(amazon-linux|windows)-latest/[\w.-]+|[\w./-]+/(image_id|ami-id))")


def install() -> None:
    public = ssm._public_parameter

    def public_parameter(name: str) -> Any:
        if _IMAGE.fullmatch(name):
            ssm._PUBLIC_AMI_PARAMETERS.setdefault(name, "ami-" + hashlib.sha256(name.encode()).hexdigest()[:17])
        return public(name)

    ssm._public_parameter = public_parameter
