//! The fields of all inputs that people write. `docs/executions.md` and `docs/contracts.md` say what they mean.

use super::Form;

pub const DEPLOY: Form = Form {
    name: "the input of `cdkd-deploy`",
    fields: &[
        "assembly",
        "stacks",
        "region",
        "parameters",
        "adopt",
        "redeploy",
        "forget",
        "planId",
        "moveResources",
        "recreate",
        "allowDataLoss",
        "stackTags",
        "notificationArns",
        "pendingOutputs",
        "options",
        "options.dryRun",
        "options.fail",
        "options.publishOnly",
        "options.rollback",
        "options.cfnFallback",
        "options.useCdkBootstrapAssets",
        "options.exclusively",
        "options.onExportChange",
        "options.onExportRemoval",
        "options.wait",
        "options.serviceCalls",
        "options.lockWaitSeconds",
        "options.supersede",
        "options.requireApproval",
        "options.onDataLoss",
        "options.previousParameters",
        "options.stackConcurrency",
    ],
    only_reads: false,
};

pub const DESTROY: Form = Form {
    name: "the input of `cdkd-destroy`",
    fields: &[
        "stacks",
        "region",
        "retain",
        "retainAll",
        "handOver",
        "lockWaitSeconds",
        "stackConcurrency",
        "dryRun",
    ],
    only_reads: false,
};

pub const DRIFT: Form = Form {
    name: "the input of `cdkd-drift`",
    fields: &["stacks", "region", "accept", "fail"],
    only_reads: false,
};

pub const SCRUB: Form = Form {
    name: "the input of `cdkd-scrub`",
    fields: &["stacks", "region", "dryRun", "fail"],
    only_reads: false,
};

pub const BOOTSTRAP: Form = Form {
    name: "the payload of `cdkd-bootstrap`",
    fields: &[
        "action",
        "region",
        "assets",
        "assetBucket",
        "containerRepo",
        "blobMounting",
        "force",
        "dryRun",
        "includeStateBucket",
    ],
    only_reads: false,
};

pub const COLLECT_GARBAGE: Form = Form {
    name: "the payload of `cdkd-collect-garbage`",
    fields: &["region", "olderThan", "dryRun", "keep"],
    only_reads: false,
};

pub const REBUILD_INDEX: Form =
    Form { name: "the payload of `cdkd-rebuild-index`", fields: &["region", "all"], only_reads: false };

pub const SCAN: Form = Form {
    name: "the payload of `cdkd-strong-ref-scan`",
    fields: &["action", "format", "stack", "region", "exports"],
    only_reads: true,
};

pub const UNLOCK: Form = Form {
    name: "the payload of `cdkd-save-state`",
    fields: &["action", "stack", "region"],
    only_reads: false,
};

pub const SWEEP: Form =
    Form { name: "the payload of the action `sweep`", fields: &["action", "execution"], only_reads: false };

pub const NOTIFY: Form =
    Form { name: "the payload of the action `notify`", fields: &["action", "execution"], only_reads: false };
