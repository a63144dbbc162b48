use proptest::prelude::*;
use tribune_acl::{Access, Resource};
use tribune_base::secret::Digest;

use super::*;
use crate::acl::{Command, Policy, Row, Token, Watch};
use crate::{Snapshot, Store};

/// There are this many policies, roles and tokens.
const COUNT: u8 = 3;

fn id(number: u8) -> Uuid {
    Uuid(100 + u128::from(number))
}

fn links() -> impl Strategy<Value = Vec<Link>> {
    let link = |it| Link { id: id(it), name: String::new() };
    prop::collection::btree_set(0..COUNT, 0..3)
        .prop_map(move |it| it.into_iter().map(link).collect())
}

/// Writes or removes a row. Some policies are long enough for a base.
fn command() -> impl Strategy<Value = Command> {
    let parts = (0..3, 0..COUNT, links(), links(), 0..COUNT, 0..3_usize, prop::bool::weighted(0.2));
    parts.prop_map(|(kind, number, policies, roles, key, len, removes)| {
        let rules =
            format!(r#"key "{key}" {{ policy = "read" }}{}"#, " ".repeat(len * SHARED_LEN_MIN));
        let mut token =
            Token { grants: Grants { policies, roles, ..Grants::default() }, ..Token::default() };
        token.secret.digest = Digest([number; 32]);
        let body = match kind {
            0 => Body::Policy(Policy { rules, ..Policy::default() }),
            1 => Body::Role(Grants { roles: Vec::new(), ..token.grants }),
            _ => Body::Token(token),
        };
        let row = Row::new(id(number), "", body);
        if removes {
            Command::Copy(vec![row.key()], Vec::new())
        } else {
            Command::Copy(Vec::new(), vec![row])
        }
    })
}

fn access(state: &Snapshot, token: &Digest) -> Option<Vec<Access>> {
    let permissions = state.token(token)?.1;
    Some(
        (0..COUNT).map(|it| permissions.access(Resource::Key, it.to_string().as_bytes())).collect(),
    )
}

proptest! {
    #[test]
    fn permissions_follow_each_change_and_a_watch_reports_it(commands in prop::collection::vec(command(), 0..40)) {
        let mut store = Store::default();
        let mut watch = Watch::new(store.view());
        for command in commands {
            let before = store.snapshot();
            store.next(command);
            let revision = watch.revised(store.view()).unwrap_or_default();
            let restored = Store::restore(store.view().to_chunks()).unwrap();
            for token in (0..COUNT).map(|it| Digest([it; 32])) {
                let [old, new, want] = [&before, store.view(), restored.view()].map(|it| access(it, &token));
                prop_assert_eq!(&new, &want);
                prop_assert!(old.is_none() || old == new || revision.concerns_all || revision.tokens.contains(&token));
            }
        }
        store.next(Command::Copy((0..COUNT).map(|it| (Kind::Token, id(it))).collect(), Vec::new()));
        let Cache { by_grants, slots, by_link, bases } = &store.view().acl.0.compiled;
        prop_assert_eq!(by_grants.len() + slots.len() + by_link.len() + bases.len(), 0);
    }
}
