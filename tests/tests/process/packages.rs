//! The Debian package and the configurations in `server/packaging`. `images.rs` has those that need an engine.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use tribune_tests::agent::{binary, eventually, root, scratch};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::docker::output;

fn packaging(path: &str) -> PathBuf {
    root().join("server/packaging").join(path)
}

/// Runs the script in `$1` as the root of a copy of this machine that has no Tribune, with the packages of `$0` in `/packages`.
const IN_A_COPY: &str = r#"mkdir -p "$0/copy" && mount -t tmpfs tmpfs "$0/copy" && cd "$0/copy" && mkdir upper work root &&
    mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work overlay root && mount --rbind /dev root/dev &&
    cp -r "$0/packages" root && exec chroot root sh -ec "
        { dpkg --purge tribune; rm -rf /etc/tribune.d /var/lib/tribune; } >&2
        install() { dpkg --install /packages/tribune_\$1-1_*.deb >&2; }
        $1""#;

fn in_a_copy(dir: &Path, script: &str) -> String {
    output(clean_command("unshare").args(["--mount", "sh", "-c", IN_A_COPY]).arg(dir).arg(script))
}

#[test]
#[ignore = "needs root and dpkg: use .ci/run processes"]
fn the_package_has_the_notices_and_an_upgrade_keeps_the_configuration() {
    let dir = scratch();
    for version in ["1", "2"] {
        let mut build = clean_command(packaging("build-deb"));
        build.env("VERSION", version).env("CARGO_TARGET_DIR", &dir);
        output(build.env("DPKG_DEB_COMPRESSOR_TYPE", "none").arg(binary()));
    }
    // Release 0.4.0 wrote this file.
    let earlier = "install 1; echo acquire_ignores_wait = true > /etc/tribune.d/00-defaults.hcl";
    let keys = in_a_copy(&dir, &[earlier, "install 2", EXPLAIN].join("\n"));
    assert!(keys.contains("acquire_ignores_wait = true"), "{keys}");
    let notices = in_a_copy(&dir, "install 2; cat /usr/share/doc/tribune/THIRD-PARTY-NOTICES");
    for text in ["/crates/imbl/", "Mozilla Public License Version 2.0", "aws-lc/LICENSE"] {
        assert!(notices.contains(text), "{text}");
    }
    fs::remove_dir_all(dir).unwrap();
}

const EXPLAIN: &str = r#"echo 'bind_addr = "127.0.0.1"' > /etc/tribune.d/bind.hcl
    /usr/bin/tribune validate -explain /etc/tribune.d"#;

#[test]
#[ignore = "use .ci/run processes"]
fn a_restart_of_the_podman_unit_keeps_the_services_and_locks() {
    let mut all = Datacenter::start_with(Mode::Secure, |agent| {
        let file = packaging("coreos/tribune.d/agent.hcl");
        agent.add_argument(format!("-config-file={}", file.display()));
        agent.add_argument("-hcl=containers { enabled = false }");
    });
    all.client.put("/v1/agent/service/register", json!({ "Name": "web" }).to_string());
    let instances =
        |all: &Datacenter| all.servers[0].get("/v1/health/service/web?passing").text().to_owned();
    eventually("the instance passes", || instances(&all) != "[]");
    let [holder, other] = [&all.client, &all.servers[0]]
        .map(|it| it.put("/v1/session/create", "").json()["ID"].as_str().unwrap().to_owned());
    assert_eq!(all.client.put(&format!("/v1/kv/job?acquire={holder}"), "").text(), "true");

    // Podman's signal for a stop and for a restart.
    all.client.signal("TERM");
    assert_eq!(all.client.wait(), Some(0));
    assert_ne!(instances(&all), "[]");
    all.client.spawn();
    all.client.wait_until_ready();
    assert_ne!(instances(&all), "[]");
    assert_eq!(all.servers[0].get("/v1/kv/job").json()[0]["Session"], holder);
    let attempt = format!("/v1/kv/job?acquire={other}&wait=1h");
    assert_eq!(all.servers[0].put(&attempt, "").text(), "false");
}
