//! Access control. Decisions by the rules of the input agree with a naive model.
#![cfg_attr(fuzzing, no_main)]

use tribune_acl::{Access, Permissions, Resource, Rules, Scope};
use tribune_fuzz::fuzz_target;

#[path = "../../core/acl/src/tests/model.rs"]
mod model;

fuzz_target!(|input: (Vec<(u8, &[u8])>, &[u8])| {
    let (rules, name) = input;
    let rules: Vec<_> = rules.into_iter().map(|(kind, name)| rule(kind, name)).collect();
    let mut compiled = Rules::default();
    for (resource, name, scope, access) in &rules {
        compiled.add(*resource, name, *scope, *access);
    }
    let model = model::Model { rules, default: Access::Deny };
    let permissions = Permissions::new(&compiled, model.default);
    for (_, resource) in Resource::ALL {
        assert_eq!(permissions.access(resource, name), model.access(resource, name));
        let below = model.below(resource, name);
        assert_eq!(Some(&permissions.least(resource, name)), below.iter().min());
        assert_eq!(Some(&permissions.most(resource, name)), below.iter().max());
    }
});

/// Returns a rule with the resource, scope and access that `kind` selects.
fn rule(kind: u8, name: &[u8]) -> (Resource, Vec<u8>, Scope, Access) {
    let kind = usize::from(kind);
    let resource = Resource::ALL[kind % Resource::ALL.len()].1;
    let access = [Access::Deny, Access::Read, Access::List, Access::Write][kind / 12 % 4];
    match resource.is_named() {
        true if 96 <= kind => (resource, name.to_vec(), Scope::Exact, access),
        true => (resource, name.to_vec(), Scope::Prefix, access),
        false => (resource, Vec::new(), Scope::Exact, access),
    }
}
