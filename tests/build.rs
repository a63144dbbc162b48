//! Finds out what this machine lacks, so that the tests that need it are reported as ignored:
//!
//! ```text
//! #[test]
//! #[cfg_attr(lacks = "docker", ignore = "needs a Docker engine")]
//! ```
//!
//! With the variable `CI`, these tests run in any case, and fail. Cargo looks again when a program is installed, and
//! after `touch tests/build.rs`.

use std::env;
use std::path::PathBuf;
use std::process::Command;

/// Each need, and a line of `sh` that succeeds if the machine meets it.
const NEEDS: &[(&str, &str)] = &[
    ("axe", "command -v chromedriver && test -f ../target/axe/axe.min.js"),
    ("browser", "command -v chromedriver"),
    ("compose", "test -w /var/run/docker.sock -a -x /bin/busybox && command -v docker-compose"),
    ("curl", "command -v curl"),
    ("dig", "command -v dig"),
    ("docker", DOCKER),
    ("faketime", "ls /usr/lib/*/faketime/libfaketimeMT.so.1"),
    ("grpcio", "PYTHONPATH=../target/grpcio python3 -B -c 'import grpc'"),
    ("haproxy", "command -v haproxy"),
    ("mdbook", "command -v mdbook"),
    ("moto", "test -d ../target/moto/moto"),
    ("nginx", "command -v nginx"),
    ("openssl", "command -v openssl"),
    ("python3", "command -v python3"),
    ("root", "unshare --net --mount ip link set lo up"),
    ("script", "command -v script && command -v setsid"),
    // Attaching to a process that is not a child may need privileges.
    ("strace", "sleep 5 > /dev/null 2>&1 & timeout 0.5 strace -p $! 2>&1 | grep attached"),
];

const DOCKER: &str =
    "command -v docker && test -w /var/run/docker.sock -a -x /bin/busybox && ! ldd /bin/busybox";

/// An earlier release takes minutes to build, so CI may lack it too.
const OLD_BINARY: &str = "old_binary";

/// Consul is no part of this project, so CI may lack it too.
const CONSUL: &str = "consul";

/// Neither Debian nor conda-forge has Envoy, so CI may lack it too.
const ENVOY: &str = "envoy";

fn main() {
    let is_ci = env::var_os("CI").is_some();
    for (need, line) in NEEDS {
        let run = || Command::new("sh").args(["-c", line]).output();
        declare(need, is_ci || run().is_ok_and(|it| it.status.success()));
    }
    declare(OLD_BINARY, env::var_os("TRIBUNE_OLD_BINARY").is_some());
    declare(CONSUL, env::var_os("TRIBUNE_CONSUL_BINARY").is_some());
    declare(ENVOY, env::var_os("TRIBUNE_ENVOY_BINARY").is_some());

    for name in [
        "CI",
        "PATH",
        "TRIBUNE_CONSUL_BINARY",
        "TRIBUNE_ENVOY_BINARY",
        "TRIBUNE_OLD_BINARY",
        "USER",
    ] {
        println!("cargo::rerun-if-env-changed={name}");
    }
    println!("cargo::rerun-if-changed=build.rs");
    let own = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    for folder in env::split_paths(&env::var_os("PATH").unwrap_or_default()) {
        if folder.is_absolute() && folder.is_dir() && !own.starts_with(&folder) {
            println!("cargo::rerun-if-changed={}", folder.display());
        }
    }
}

fn declare(need: &str, is_met: bool) {
    println!("cargo::rustc-check-cfg=cfg(lacks, values(\"{need}\"))");
    if !is_met {
        println!("cargo::rustc-cfg=lacks=\"{need}\"");
    }
}
