//! Parsing any text as a policy gives rules or an error. The rules permit the same at a client agent, which
//! receives their encoding, and when they are linked twice.
#![cfg_attr(fuzzing, no_main)]

use tribune_acl::{Access, Permissions, Rules};
use tribune_base::cbor;
use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    let Ok(rules) = Rules::parse(text) else { return };
    let compile =
        |it: &Rules| [Access::Deny, Access::Write].map(|default| Permissions::new(it, default));
    let mut copy: Rules = cbor::decode(&cbor::encode(&rules)).expect("rules can be decoded");
    assert_eq!(compile(&copy), compile(&rules));
    copy.merge(&rules);
    assert_eq!(compile(&copy), compile(&rules));
});
