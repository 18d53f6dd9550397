//! Plans that replace resources, or may do so.

use super::*;

#[test]
fn p6_a_replacement_reaches_what_refers_to_it_and_an_update_makes_it_look_again() {
    let (queue, topic) = deployed("q");
    let replaced = Case::new(queue_and_topic(&json!({"FifoQueue": true})))
        .on_record("Queue", queue.clone())
        .on_record("Topic", topic.clone());
    assert_eq!(replaced.steps(), ["replace Queue (FifoQueue)", "update Topic (DisplayName)"]);
    let mut updated = Case::new(queue_and_topic(&json!({"DelaySeconds": 5})))
        .on_record("Queue", queue.clone())
        .on_record("Topic", topic);
    assert_eq!(updated.steps(), ["update Queue (DelaySeconds)"], "an update never changes a name");
    // It may change another attribute. The topic is then checked again when the value is known.
    let mut queue = queue;
    queue.set_attributes([("KmsMasterKeyId".to_owned(), json!("key"))].into_iter().collect());
    updated.record.put_resource(&"Queue".into(), queue);
    updated.record.put_resource(&"Topic".into(), deployed("key").1);
    updated.template["Resources"]["Topic"]["Properties"]["DisplayName"] =
        json!({"Fn::GetAtt": ["Queue", "KmsMasterKeyId"]});
    assert_eq!(updated.steps(), ["update Queue (DelaySeconds)", "check Topic"]);
}

#[test]
fn p11_a_replacement_whose_fixed_name_does_not_change_is_refused() {
    let template = |name: &str, fifo: bool| {
        json!({"Resources": {
            "Queue": {"Type": "AWS::SQS::Queue", "Properties": {"QueueName": name, "FifoQueue": fifo}},
        }})
    };
    let before = queue("q", json!({"QueueName": "jobs", "FifoQueue": false}));
    let error = Case::new(template("jobs", true)).on_record("Queue", before.clone()).plan().unwrap_err();
    assert_eq!(error.code(), Code::CustomNamedResourceReplacement);
    assert!(error.to_string().contains("FifoQueue") && error.to_string().contains("QueueName"), "{error}");
    assert_eq!(error.cause()["details"]["logicalId"], "Queue");
    let renamed = Case::new(template("jobs.fifo", true)).on_record("Queue", before);
    assert_eq!(renamed.steps(), ["replace Queue (FifoQueue, QueueName)"]);
}

#[test]
fn p11_a_physical_id_that_another_row_holds_is_never_deleted() {
    let template = json!({"Resources": {"New": {"Type": "AWS::SQS::Queue"}}});
    let mut case = Case::new(template).on_record("New", queue("q", json!({})));
    case.record.add_pending_delete(&PendingDelete { logical_id: "Old".into(), state: queue("q", json!({})) });
    assert_eq!(case.steps(), ["note Old#0"]);
    case.record
        .add_pending_delete(&PendingDelete { logical_id: "New".into(), state: queue("before", json!({})) });
    assert_eq!(case.steps(), ["delete New#1", "note Old#0"]);
}

#[test]
fn a_replacement_shows_what_happens_to_the_old_resource() {
    // (`UpdateReplacePolicy` in the template, the one on record, the policy that applies)
    let table = [
        (None, None, "Delete"),
        (Some("Retain"), None, "Retain"),
        (None, Some("Retain"), "Retain"),
        (Some("Delete"), Some("Retain"), "Delete"),
    ];
    for (given, recorded, expected) in table {
        // The `DeletionPolicy` is for a resource that leaves the template.
        let mut resource =
            json!({"Type": "AWS::SQS::Queue", "DeletionPolicy": "Retain", "Properties": {"FifoQueue": true}});
        if let Some(given) = given {
            resource["UpdateReplacePolicy"] = json!(given);
        }
        let mut old = queue("q", json!({"FifoQueue": false}));
        old.set_update_replace_policy(recorded.and_then(DeletionPolicy::parse));
        let plan =
            Case::new(json!({"Resources": {"Queue": resource}})).on_record("Queue", old).plan().unwrap();
        let step = &plan.applies[0];
        assert_eq!(
            (step.operation, step.policy.map(DeletionPolicy::name)),
            (Operation::Replace, Some(expected)),
            "{given:?}"
        );
    }
}

#[test]
fn cloudformation_may_replace_what_has_a_stack_of_its_own() {
    let template = |days: u32| {
        json!({"Resources": {
            "Db": {"Type": "AWS::DocDB::DBCluster", "Properties": {"BackupRetentionPeriod": days}},
            "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Ref": "Db"}}},
        }})
    };
    let mut db =
        resource_state("AWS::DocDB::DBCluster", "db", json!({"BackupRetentionPeriod": 1}), &json!({}));
    let topic = resource_state("AWS::SNS::Topic", "topic", json!({"DisplayName": "db"}), &json!({}));
    let of = |db: &ResourceState, days: u32| {
        Case::new(template(days)).on_record("Db", db.clone()).on_record("Topic", topic.clone()).plan()
    };
    assert!(of(&db, 7).unwrap_err().message().contains("another tool"));
    db.set_stack("cdkd-resource-Web-Db-1");
    let plan = of(&db, 7).unwrap();
    let operations: Vec<Operation> = plan.applies.iter().map(|step| step.operation).collect();
    assert_eq!(operations, [Operation::Update, Operation::Check]);
    assert_eq!(plan.applies[0].provisioner, ProviderKind::SingleResourceStack);
}

#[test]
fn what_refers_to_a_table_looks_again_if_the_table_gets_another_stream() {
    let template = |key: &str, view: &str, attribute: &str| {
        let table = json!({"KeySchema": [{"AttributeName": key, "KeyType": "HASH"}], "StreamSpecification": {"StreamViewType": view}});
        json!({"Resources": {
            "Table": {"Type": "AWS::DynamoDB::Table", "Properties": table},
            "Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Fn::GetAtt": ["Table", attribute]}}},
        }})
    };
    let old = template("a", "KEYS_ONLY", "Arn")["Resources"]["Table"]["Properties"].clone();
    let table =
        resource_state("AWS::DynamoDB::Table", "t", old, &json!({"Arn": "arn:t", "StreamArn": "arn:s"}));
    for (key, view, attribute, told, looks) in
        [("a", "NEW_IMAGE", "Arn", "arn:t", false), ("a", "NEW_IMAGE", "StreamArn", "arn:s", true)]
    {
        let topic = resource_state("AWS::SNS::Topic", "topic", json!({"DisplayName": told}), &json!({}));
        let case = Case::new(template(key, view, attribute));
        let plan = case.on_record("Table", table.clone()).on_record("Topic", topic).plan().unwrap();
        // Otherwise only its dependencies are put on record.
        let expected = if looks { Operation::Check } else { Operation::Note };
        assert_eq!(plan.applies[1].operation, expected, "{key} {view} {attribute}");
    }
}

#[test]
fn a_table_with_another_primary_key_is_replaced() {
    const TABLE: &str = "AWS::DynamoDB::Table";
    let table = |keys: &[&str], types: &[&str]| {
        let keys = keys
            .iter()
            .zip(["HASH", "RANGE"])
            .map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind}));
        let types = ["a", "b"]
            .iter()
            .zip(types)
            .map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind}));
        json!({"KeySchema": keys.collect::<Value>(), "AttributeDefinitions": types.collect::<Value>()})
    };
    for (desired, expected) in [
        (table(&["b"], &["S", "S"]), Operation::Replace),
        (table(&["a", "b"], &["S", "S"]), Operation::Replace),
        (table(&["a"], &["N"]), Operation::Replace),
        (table(&["a"], &["S", "N"]), Operation::Update),
    ] {
        let old = resource_state(TABLE, "t", table(&["a"], &["S"]), &json!({}));
        let case = Case::new(json!({"Resources": {"Table": {"Type": TABLE, "Properties": desired}}}));
        assert_eq!(case.on_record("Table", old).plan().unwrap().applies[0].operation, expected, "{desired}");
    }
}

#[test]
fn replaced_resources_are_deleted_in_their_order() {
    let mut policy = resource_state("AWS::S3::BucketPolicy", "old", json!({"Bucket": "old"}), &json!({}));
    policy.set_dependencies(&["Bucket".into()]);
    let bucket = resource_state("AWS::S3::Bucket", "old", json!({"BucketName": "old"}), &json!({}));
    let mut record = Record::new(&key());
    for (logical_id, state) in [("Bucket", bucket), ("Policy", policy)] {
        record.add_pending_delete(&PendingDelete { logical_id: logical_id.to_owned(), state });
    }
    let steps = super::deletes(&key(), &record, |_| true).unwrap();
    let order: Vec<_> = steps.iter().map(|step| (step.id.as_str(), step.needs.as_slice())).collect();
    assert_eq!(order, [("Policy#1", &[][..]), ("Bucket#0", &["Policy#1".into()])]);
}

#[test]
fn p12_a_retained_resource_is_not_deleted_to_make_room_for_its_replacement() {
    const ASSOCIATION: &str = "AWS::EC2::SubnetRouteTableAssociation";
    let mut old = resource_state(ASSOCIATION, "a", json!({}), &json!({}));
    for (given, on_record, new_type, expected) in [
        (None, None, ASSOCIATION, true),
        (Some("Delete"), Some("Retain"), ASSOCIATION, true),
        (Some("Retain"), None, ASSOCIATION, false),
        (None, Some("Retain"), ASSOCIATION, false),
        (None, None, "AWS::SQS::Queue", false),
    ] {
        old.set_update_replace_policy(on_record.and_then(DeletionPolicy::parse));
        let given = given.and_then(DeletionPolicy::parse);
        assert_eq!(
            super::is_deleted_first(given, &old, &new_type.into()),
            expected,
            "{given:?} {on_record:?}"
        );
    }
    let queue = queue("q", json!({}));
    assert!(
        !super::is_deleted_first(None, &queue, &"AWS::SQS::Queue".into()),
        "a queue can exist beside another"
    );
}

#[test]
fn p32_the_plan_says_what_may_be_replaced() {
    const TABLE: &str = "AWS::DynamoDB::Table";
    let table = |key: &str, class: &str| json!({"KeySchema": [{"AttributeName": key}], "TableClass": class});
    let plan = |properties: Value| {
        let user =
            |property: &str| json!({"Type": "AWS::SQS::Queue", "Properties": {property: {"Ref": "Table"}}});
        let resources = json!({"Table": {"Type": TABLE, "Properties": properties}, "Named": user("QueueName"), "Keyed": user("KmsMasterKeyId")});
        let case = Case::new(json!({ "Resources": resources }))
            .on_record("Table", resource_state(TABLE, "orders", table("id", "a"), &json!({})))
            .on_record("Named", queue("orders", json!({"QueueName": "orders"})))
            .on_record("Keyed", queue("keyed", json!({"KmsMasterKeyId": "orders"})));
        case.plan().unwrap()
    };
    let risky = plan(table("other", "a"));
    let ids: Vec<_> = risky.steps().filter(|step| step.may_replace).map(|step| step.id.as_str()).collect();
    assert_eq!(ids, ["Table", "Named"]);
    let text = crate::render::plan::text(&[view::view(&risky, &view::ViewContext::default())]);
    assert!(text.contains("may be replaced, data would be lost"), "{text}");
    assert!(plan(table("id", "b")).steps().all(|step| !step.may_replace));

    // A replacement that will be refused loses nothing, and needs no approval.
    let mut guarded = risky;
    for step in &mut guarded.applies {
        step.refuses_replacement = step.may_replace;
    }
    assert!(
        guarded
            .steps()
            .all(|step| !step.may_remove_resource() && !crate::stack_plan::removal::losses::loses_data(step))
    );
    let views = [view::view(&guarded, &view::ViewContext::default())];
    assert_eq!(view::approval::reason(&views, crate::input::options::Approval::Destructive), None);
    let document = json!(views).to_string();
    assert!(document.contains("refusesReplacement") && !document.contains("losesData"), "{document}");
    assert!(crate::render::plan::text(&views).contains("the update is tried"));
}

#[test]
fn p6_an_update_that_changes_an_arn_reaches_what_refers_to_it() {
    for (type_name, property, before) in [
        ("AWS::IAM::User", "Path", json!({})),
        ("AWS::CodeCommit::Repository", "RepositoryName", json!({"RepositoryName": "old"})),
    ] {
        let arn = "arn:aws:any:us-east-1:123456789012:old";
        let case = Case::new(json!({"Resources": {
            "It": {"Type": type_name, "Properties": {property: "new"}},
            "User": {"Type": "AWS::SQS::Queue", "Properties": {"KmsMasterKeyId": {"Fn::GetAtt": ["It", "Arn"]}}},
        }}))
        .on_record("It", resource_state(type_name, "it", before, &json!({"Arn": arn})))
        .on_record("User", queue("q", json!({"KmsMasterKeyId": arn})));
        assert_eq!(case.steps(), [format!("update It ({property})"), "check User".to_owned()]);
    }
}

#[test]
fn p11_a_fixed_name_is_free_under_another_parent() {
    for (type_name, name, changed, is_free) in [
        ("AWS::EC2::SecurityGroup", "GroupName", "VpcId", true),
        ("AWS::EC2::SecurityGroup", "GroupName", "GroupDescription", false),
        ("AWS::ECS::Service", "ServiceName", "Cluster", true),
        ("AWS::EKS::Nodegroup", "NodegroupName", "ClusterName", true),
        ("AWS::EKS::Cluster", "Name", "RoleArn", false),
    ] {
        let [before, desired] = ["a", "b"].map(|value| json!({name: "web", changed: value}));
        let fixed = colliding_properties(&crate::schema::lookup(type_name).unwrap(), &before, &desired);
        assert_eq!(fixed.is_empty(), is_free, "{type_name} {changed}");
    }
}
