//! One conformance suite for the four providers: service calls, Cloud Control, single-resource stacks and custom
//! resources.

mod subjects;

use std::time::Duration;

use cdkd_e2e::{Stack, World, setting};
use cdkd_fault_proxy::FaultRule;
use serde_json::{Value, json};

use crate::resources::lifecycle::runs::{check_rolled_back, document, roll_back, steps};
use subjects::Subject;

/// A stack with one resource of a provider.
struct Case<'w, S> {
    world: &'w World,
    stack: String,
    subject: S,
}

impl<'w, S: Subject> Case<'w, S> {
    fn new(world: &'w World, name: &str) -> Self {
        let stack = format!("{name}-{}", &S::PROVIDER[..2]);
        Self { world, subject: S::new(world, &stack), stack }
    }

    fn resources(&self, value: u32) -> Value {
        json!({ "It": self.subject.resource(value) })
    }

    fn app(&self, value: u32) -> Stack {
        Stack::with(&self.stack, &self.resources(value))
    }

    fn app_without_it(&self) -> Stack {
        Stack::with(&self.stack, &json!({ "Other": setting(&json!("other")) }))
    }

    /// Expects that exactly one thing exists and has this value. Returns its id.
    #[track_caller]
    fn only(&self, value: u32) -> String {
        let mut things = self.subject.things(self.world, &self.stack);
        assert!(
            things.len() == 1 && things[0].1 == value.to_string(),
            "{things:?} is not one thing with {value}"
        );
        things.remove(0).0
    }

    #[track_caller]
    fn check_gone(&self) {
        assert_eq!(self.subject.things(self.world, &self.stack), []);
    }

    /// Deploys a value with which the provider fails, and expects a rollback.
    #[track_caller]
    fn fail(&self, value: u32) {
        let resource = self.subject.failing(self.world, &self.stack, value);
        check_rolled_back(
            &self.world.try_deploy(Stack::with(&self.stack, &json!({ "It": resource }))),
            &self.stack,
        );
    }

    fn creates_keeps_updates_and_deletes(&self) {
        let world = self.world;
        world.give_up_data();
        assert_eq!(world.deploy(self.app(1)).word(), "deployed");
        let id = self.only(1);
        let mark = world.mark();
        assert_eq!(world.deploy(self.app(1)).word(), "unchanged");
        assert_eq!(world.mutations(mark), [""; 0]);
        world.deploy(self.app(2));
        assert_eq!(self.only(2), id);
        assert_ne!(world.mutations(mark), [""; 0]);
        world.deploy(self.app_without_it());
        self.check_gone();
    }

    fn is_named_by_plan_and_journal(&self) {
        self.world.give_up_data();
        let named = format!(r#""provider":"{}""#, S::PROVIDER);
        for (app, list) in
            [(self.app(1), "applies"), (self.app(2), "applies"), (self.app_without_it(), "deletes")]
        {
            let writes = FaultRule::on("s3", "PutObject").resource("cdkd-journal/").body(&named);
            let intents = self.world.rule(writes.delay_before(Duration::ZERO));
            let run = self.world.deploy(app);
            let plan = document(self.world, &run, &format!("{}/us-east-1/plan.json", self.stack));
            assert_eq!(plan.parse::<Value>().unwrap()[list][0]["provider"], S::PROVIDER, "{plan}");
            assert!(intents.fired() > 0, "no intent has {named}");
        }
    }

    fn a_failed_create_leaves_nothing(&self) {
        self.fail(1);
        self.check_gone();
        roll_back(self.world, &self.stack, self.resources(1));
        self.check_gone();
        self.world.check_not_on_record(&self.stack);
    }

    fn a_failed_update_is_undone(&self) {
        self.world.deploy(self.app(1));
        let id = self.only(1);
        roll_back(self.world, &self.stack, self.resources(2));
        assert_eq!(self.only(1), id);
        self.fail(3);
        assert_eq!(self.only(1), id);
        self.world.deploy(self.app(3));
        assert_eq!(self.only(3), id);
    }

    fn a_lost_response_makes_nothing_twice(&self) {
        let [create, update, delete] = S::ACTIONS;
        let drop_answer = |action: &str| {
            let service = if action == delete { S::SERVICE_OF_DELETES } else { S::SERVICE };
            self.world.rule(FaultRule::on(service, action).nth(1).drop_after())
        };
        for (action, value) in [(create, 1), (update, 2)] {
            let lost = drop_answer(action);
            self.world.deploy(self.app(value));
            self.only(value);
            assert_eq!(lost.fired(), 1, "{action}");
        }
        let lost = drop_answer(delete);
        self.world.destroy(&self.stack);
        self.check_gone();
        assert_eq!(lost.fired(), 1, "{delete}");
    }

    fn deletes_what_is_gone(&self) {
        self.world.deploy(self.app(1));
        self.subject.remove(self.world, &self.only(1));
        self.check_gone();
        self.world.destroy(&self.stack);
        self.world.check_not_on_record(&self.stack);
    }

    fn retains(&self) {
        let mut resources = self.resources(1);
        resources["It"]["DeletionPolicy"] = json!("Retain");
        self.world.deploy(Stack::with(&self.stack, &resources));
        let run = self.world.destroy(&self.stack);
        // If an invocation had to be repeated, a warning names the resource instead of a step.
        let kept = self.only(1);
        let result = self.world.result(&run).to_string();
        assert!(result.contains(&kept), "`{kept}` is not in {result}");
        assert_eq!(steps(self.world, &run, "delete"), [""; 0]);
        self.world.check_not_on_record(&self.stack);
    }
}

#[test]
fn a_response_that_cannot_be_parsed_does_not_say_that_a_resource_is_gone() {
    let world = cdkd_e2e::world();
    let case = Case::<subjects::Cluster>::new(&world, "Garbled");
    let looks = FaultRule::on("cloudformation", "DescribeStacks").body("cdkd-resource-Garbled");
    let garbled = world.rule(looks.nth(1).answer(200, "Garbled", "this is no result"));
    world.deploy(case.app(1));
    assert_eq!(garbled.fired(), 1);
    case.only(1);
}

/// Makes a module with a test for each case, and gives each case the name of its stack.
macro_rules! suite {
    ($module:ident, $subject:ident) => {
        suite!($module, $subject:
            creates_keeps_updates_and_deletes "Lives",
            is_named_by_plan_and_journal "Names",
            a_failed_create_leaves_nothing "Fails",
            a_failed_update_is_undone "Undoes",
            a_lost_response_makes_nothing_twice "Loses",
            deletes_what_is_gone "Misses",
            retains "Retains"
        );
    };
    ($module:ident, $subject:ident: $($case:ident $stack:literal),*) => {
        mod $module {
            $(#[test]
            fn $case() {
                super::Case::<super::subjects::$subject>::new(&cdkd_e2e::world(), $stack).$case();
            })*
        }
    };
}

suite!(service, Role);
suite!(cloud_control, Parameter);
suite!(single_resource_stack, Cluster);
suite!(custom, Custom);
// The delete of a function goes through Cloud Control.
suite!(function_code, FunctionCode:
    creates_keeps_updates_and_deletes "CodeLives",
    a_failed_create_leaves_nothing "CodeFails",
    a_failed_update_is_undone "CodeUndoes",
    a_lost_response_makes_nothing_twice "CodeLoses"
);
suite!(function_settings, FunctionSettings:
    creates_keeps_updates_and_deletes "SettingLives",
    a_failed_update_is_undone "SettingUndoes",
    a_lost_response_makes_nothing_twice "SettingLoses"
);
