//! Joins between members of different releases, in both pools.

use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Instant;

use crate::member::{State, StateVersion};
use crate::{Config, Identity, JoinError, Output, Pool, Sighting, Status, Tags};

const NOW: Instant = Instant::START;
const OLD: Option<&str> = Some("0.3.0:80a5937c");
const NEW: Option<&str> = Some("0.5.0:");

fn server(number: u8, build: Option<&str>) -> Identity {
    let tags = [("role", "consul"), ("dc", "dc1")].into_iter().chain(build.map(|it| ("build", it)));
    let tags: Tags = tags.map(|(name, value)| (name.into(), value.into())).collect();
    let (id, addr) = (NodeId(Uuid(number.into())), ([10, 0, 0, number], 8301).into());
    Identity::new(format!("n{number}.dc1"), id, addr, tags)
}

/// The pool of the first member, which knows the others.
fn pool(config: &Config, members: &[Identity]) -> Pool {
    let table = members.iter().cloned().collect();
    Pool::with_members(config.clone(), members[0].clone(), 1, NOW, table)
}

fn configs() -> [Config; 2] {
    [Config::lan("dc1"), Config::wan()]
}

fn join(from: &mut Pool, to: &mut Pool) -> Result<usize, JoinError> {
    from.join(NOW, [to.local().addr]);
    let mut joined = None;
    while let Some(output) = from.poll_output() {
        if let Output::Exchange { id, request, .. } = output {
            let response = to.handle_exchange(NOW, from.local().addr, request, |_| false);
            from.exchanged(NOW, id, response);
        } else if let Output::Joined { result, .. } = output {
            joined = Some(result);
        }
    }
    joined.unwrap()
}

fn reported(pool: &mut Pool) -> String {
    while let Some(output) = pool.poll_output() {
        if let Output::Conflict { reason, .. } = output {
            return reason.to_string();
        }
    }
    panic!("no member was refused");
}

fn status(pool: &Pool, name: &str) -> Option<Status> {
    pool.member(name).map(|it| it.status)
}

#[test]
fn an_old_member_cannot_join_and_both_sides_learn_the_remedy() {
    for config in configs() {
        for release in ["0.1.0", "0.2.0", "0.3.0"] {
            let old = server(2, Some(&format!("{release}:")));
            let mut new = pool(&config, &[server(1, NEW)]);
            let error = join(&mut pool(&config, std::slice::from_ref(&old)), &mut new).unwrap_err();
            assert!(error.to_string().contains("upgrade n2.dc1"), "{error}");
            let reason = reported(&mut new);
            assert!(reason.contains(&format!("'n2.dc1' has release {release}")), "{reason}");
            assert!(reason.contains("upgrade all agents to 0.4.0"), "{reason}");
            assert_eq!(status(&new, "n2.dc1"), None);
            assert_eq!(new.poll_sighting(), Some(Sighting::TooOld(old)));
        }
    }
}

#[test]
fn a_new_member_does_not_join_an_old_one() {
    for config in configs() {
        let mut new = pool(&config, &[server(1, NEW)]);
        let mut old = pool(&config, &[server(2, OLD), server(3, NEW)]);
        let error = join(&mut new, &mut old).unwrap_err();
        assert!(error.to_string().contains("'n2.dc1' has release 0.3.0"), "{error}");
        assert_eq!(new.members().count(), 1);
    }
}

#[test]
fn later_releases_and_members_without_one_are_admitted() {
    let builds = ["0.4.0:7381764b", "0.4.1:", "0.10.0:", "0.30.0:", "1.0.0:", "1.3.0:", "10.1.0:"];
    for config in configs() {
        for build in builds.map(Some).into_iter().chain([None]) {
            let pools = || [server(1, NEW), server(2, build)].map(|it| pool(&config, &[it]));
            let [mut new, mut other] = pools();
            assert_eq!(join(&mut other, &mut new), Ok(1), "{build:?}");
            let [mut new, mut other] = pools();
            assert_eq!(join(&mut new, &mut other), Ok(1), "{build:?}");
        }
    }
}

#[test]
fn a_member_that_knows_old_ones_is_admitted_without_them() {
    for config in configs() {
        for is_joining in [false, true] {
            let members = [server(2, Some("0.4.0:")), server(3, OLD), server(4, OLD)];
            let (mut new, mut other) = (pool(&config, &[server(1, NEW)]), pool(&config, &members));
            let failed = other.members.find("n4.dc1").unwrap();
            other.mark_dead(failed, StateVersion::new(1, State::Dead));
            let joined =
                if is_joining { join(&mut new, &mut other) } else { join(&mut other, &mut new) };
            assert!(joined.is_ok(), "{joined:?}");
            let statuses = ["n2.dc1", "n3.dc1", "n4.dc1"].map(|it| status(&new, it));
            assert_eq!(statuses, [Some(Status::Alive), None, Some(Status::Failed)]);
            assert_eq!(new.poll_sighting(), None, "hearsay may be outdated");
        }
    }
}

#[test]
fn a_member_that_goes_back_to_an_old_release_fails_until_it_is_upgraded() {
    for config in configs() {
        let mut new = pool(&config, &[server(1, NEW), server(2, NEW)]);
        assert!(join(&mut pool(&config, &[server(2, OLD)]), &mut new).is_err());
        assert_eq!(status(&new, "n2.dc1"), Some(Status::Failed));
        let mut upgraded = pool(&config, &[server(2, NEW)]);
        assert!(join(&mut upgraded, &mut new).is_ok());
        assert!(join(&mut upgraded, &mut new).is_ok());
        assert_eq!(status(&new, "n2.dc1"), Some(Status::Alive));
    }
}
