//! Follows the recipe of `docs/backups.md`, with the blocks of that page, against the S3 of `SeaweedFS`.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use serde_json::json;
use tribune_tests::agent::{Agent, binary, eventually, scratch};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

use crate::sandbox;
use crate::site::{Daemon, code_block, installed, output, program};

#[test]
#[ignore = "needs age, rclone and SeaweedFS: use tests/run-programs"]
fn three_secrets_and_the_bucket_bring_a_destroyed_cluster_back() {
    sandbox::isolate(
        "backups::three_secrets_and_the_bucket_bring_a_destroyed_cluster_back",
        || {
            let (safe, etc) = (folder("safe"), folder("etc"));
            output(&mut shell(&block("age-keygen")));
            fs::write(safe.join("rclone.conf"), block("[offsite]")).unwrap();
            let _s3 = start_s3();
            fs::rename(safe.join("recipients.txt"), etc.join("recipients.txt")).unwrap();
            fs::write(etc.join("upload"), format!("{}\n{}", search_path(), block("age -R")))
                .unwrap();
            fs::write(etc.join("rclone.conf"), block("[offsite]").replace("SECRET_KEY", "ended"))
                .unwrap();

            let mut all = Datacenter::start_with(Mode::Secure, |it| {
                let settings = block("tribune-backup/upload")
                    .replace("/var/lib/tribune", it.dir().to_str().unwrap());
                it.add_argument(format!("-hcl={settings}"));
                it.add_argument(r#"-hcl=backup { interval = "2s" }"#);
            });
            fs::copy(all.client.dir().join("key"), safe.join("cluster.key")).unwrap();
            let has_failed =
                |it: &Agent| it.get("/v1/operator/diagnose").text().contains("backup_failed");
            eventually("the wrong credentials are reported", || has_failed(&all.client));
            fs::copy(safe.join("rclone.conf"), etc.join("rclone.conf")).unwrap();
            eventually("the finding ends", || !has_failed(&all.client));

            let leader = all.leader();
            all.servers[leader].kill();
            let token = all.client.put("/v1/acl/token", r#"{ "Description": "kept" }"#).json();
            all.client.run(&["kv", "put", "app/password", "swordfish"]);
            let uploads =
                || all.servers[all.leader()].log().matches("backup.command has succeeded").count();
            let before = uploads();
            eventually("the new leader uploads a later backup", || before + 2 < uploads());

            // This deletes the directories of all agents.
            drop(all);
            fs::remove_dir_all(etc).unwrap();
            assert_eq!(output(&mut shell("ls")), "backup-identity.txt\ncluster.key\nrclone.conf\n");
            output(&mut shell(&block("age -d")));
            assert!(
                fs::read(safe.join("latest.snap.age"))
                    .unwrap()
                    .starts_with(b"age-encryption.org/v1")
            );
            let all = Datacenter::start_with(Mode::Secure, |agent| {
                let flag =
                    agent.arguments.iter_mut().find(|it| it.starts_with("-cluster-key-file"));
                flag.into_iter().for_each(|it| {
                    *it = format!("-cluster-key-file={}/cluster.key", folder("safe").display());
                });
            });
            assert_eq!(all.client.get("/v1/kv/app/password").status, 404);
            let connection = all.client.command(&[]);
            output(
                shell(&block("restore latest.snap"))
                    .envs(connection.get_envs().filter_map(|it| Some((it.0, it.1?)))),
            );
            assert_eq!(all.client.get("/v1/kv/app/password?raw").text(), "swordfish");
            let restored =
                all.client.get(&format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap()));
            assert_eq!(restored.json()["SecretID"], token["SecretID"]);
        },
    );
}

/// The sandbox has a temporary directory of its own.
fn folder(name: &str) -> PathBuf {
    let path = env::temp_dir().join(name);
    fs::create_dir_all(&path).unwrap();
    path
}

/// The code block of the page that contains `text`.
fn block(text: &str) -> String {
    let code = code_block("docs/backups.md", text);
    let code = code.replace("https://s3.example.com", "http://127.0.0.1:8333");
    code.replace("/etc/tribune-backup", folder("etc").to_str().unwrap())
}

fn search_path() -> String {
    format!("PATH={}/bin:$PATH", installed().display())
}

/// A script on the operator's machine.
fn shell(script: &str) -> Command {
    let mut command = clean_command("sh");
    command
        .arg("-ec")
        .arg(format!("{}\ntribune() {{ \"$0\" \"$@\"; }}\n{script}", search_path()))
        .arg(binary());
    command.current_dir(folder("safe"));
    command
}

fn start_s3() -> Daemon {
    let dir = &scratch();
    let credentials = json!([{ "accessKey": "ACCESS_KEY", "secretKey": "SECRET_KEY" }]);
    let identity = json!({ "name": "backups", "credentials": credentials, "actions": ["Admin"] });
    fs::write(dir.join("s3.json"), json!({ "identities": [identity] }).to_string()).unwrap();
    let line = "weed server -ip=127.0.0.1 -dir=. -master.volumeSizeLimitMB=16 -volume.max=50 -s3 -s3.config=s3.json";
    let daemon = Daemon::start(&mut program(dir, line));
    let create = "rclone --config rclone.conf --s3-no-check-bucket=false --low-level-retries 1 mkdir offsite:tribune-backups";
    eventually("the bucket is created", || shell(create).output().unwrap().status.success());
    daemon
}
