"""The local AWS: ministack, an emulator, with corrections where it accepts what AWS refuses.

Each module corrects one service. Its function ``install()`` replaces functions
of ministack in memory. The files of ministack are neither copied nor changed.
"""

REQUIRED_MINISTACK = "1.5.33"


def install() -> None:
    """Applies all corrections. Call it once, after the environment is set and before the server starts."""
    from . import (admin, alarms, bucket_lifecycle, cloudcontrol, cloudformation, code_updates, codebuild, custom_resources, definitions,
                   durations, ec2, ecr, events, exports, expressions, function_logs, functions, guardrails, handler_roles, iam, id_formats,
                   inactive_functions, invented_types, kms, lambda_versions, lingering, macros, property_values, provisioners, quotas, rds, recent,
                   rest_apis, signatures, rollback_triggers, rotation, runtimes, s3, sns, speed, sqs, ssm, stack_policy,
                   stepfunctions, stack_outputs, stack_parameters, sts, update_refusals, validation, waits)
    from . import backfills, failing_patches, imported_resources

    speed.install()
    provisioners.install()
    alarms.install()
    function_logs.install()
    functions.install()
    runtimes.install()
    lambda_versions.install()
    rest_apis.install()
    rds.install()
    rotation.install()
    s3.install()
    iam.install()
    kms.install()
    sns.install()
    sqs.install()
    ec2.install()
    ecr.install()
    stepfunctions.install()
    expressions.install()
    events.install()
    cloudcontrol.install()
    bucket_lifecycle.install()
    id_formats.install()
    handler_roles.install()
    update_refusals.install()
    backfills.install()
    failing_patches.install()
    sts.install()
    cloudformation.install()
    custom_resources.install()
    property_values.install()
    macros.install()
    imported_resources.install()
    invented_types.install()
    exports.install()
    stack_outputs.install()
    stack_parameters.install()
    stack_policy.install()
    rollback_triggers.install()
    validation.install()
    codebuild.install()
    ssm.install()
    quotas.install()
    lingering.install()
    definitions.install()
    signatures.install()
    guardrails.install()
    admin.install()
    waits.install()
    recent.install()
    code_updates.install()
    inactive_functions.install()
    durations.install()
