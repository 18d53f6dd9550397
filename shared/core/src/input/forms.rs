//! The fields of all inputs that people write. `docs/executions.md` and `docs/contracts.md` say what they mean.

use super::Form;
use super::execution::{StartDeploy, StartDestroy, StartDrift, StartScrub};
use super::fields::{named, of};

pub const DEPLOY: Form =
    Form { name: "the input of `cdkd-deploy`", fields: of::<StartDeploy>, only_reads: false };

pub const DESTROY: Form =
    Form { name: "the input of `cdkd-destroy`", fields: of::<StartDestroy>, only_reads: false };

pub const DRIFT: Form =
    Form { name: "the input of `cdkd-drift`", fields: of::<StartDrift>, only_reads: false };

pub const SCRUB: Form =
    Form { name: "the input of `cdkd-scrub`", fields: of::<StartScrub>, only_reads: false };

pub const BOOTSTRAP: Form = Form {
    name: "the payload of `cdkd-bootstrap`",
    fields: || {
        named(&[
            "action",
            "region",
            "assets",
            "assetBucket",
            "containerRepo",
            "blobMounting",
            "force",
            "dryRun",
            "includeStateBucket",
        ])
    },
    only_reads: false,
};

pub const COLLECT_GARBAGE: Form = Form {
    name: "the payload of `cdkd-collect-garbage`",
    fields: || named(&["region", "olderThan", "dryRun", "keep"]),
    only_reads: false,
};

pub const REBUILD_INDEX: Form = Form {
    name: "the payload of `cdkd-rebuild-index`",
    fields: || named(&["region", "all"]),
    only_reads: false,
};

pub const SCAN: Form = Form {
    name: "the payload of `cdkd-strong-ref-scan`",
    fields: || named(&["action", "format", "stack", "region", "exports"]),
    only_reads: true,
};

pub const UNLOCK: Form = Form {
    name: "the payload of `cdkd-save-state`",
    fields: || named(&["action", "stack", "region"]),
    only_reads: false,
};

pub const SWEEP: Form = Form {
    name: "the payload of the action `sweep`",
    fields: || named(&["action", "execution"]),
    only_reads: false,
};

pub const NOTIFY: Form = Form {
    name: "the payload of the action `notify`",
    fields: || named(&["action", "execution"]),
    only_reads: false,
};
