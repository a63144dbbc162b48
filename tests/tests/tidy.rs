//! Tests of the project's rules that the compiler does not check.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use tribune_tests::agent::root;
use tribune_tests::files::files_below;

/// The allowed dependencies of each package: first those inside the workspace, then external ones. A new
/// dependency is added here in the same commit, so that a reviewer sees it.
const LAYERS: &[(&str, &[&str], &[&str])] = &[
    (
        "core/base",
        &[],
        &[
            "base64",
            "bytes",
            "chrono",
            "data-encoding",
            "encoding_rs",
            "equivalent",
            "imbl",
            "minicbor",
            "rand_xoshiro",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "uuid",
        ],
    ),
    ("core/acl", &["base"], &["aes-gcm", "minicbor", "thiserror", "zeroize"]),
    ("core/raft", &["base"], &["bytes", "minicbor", "thiserror"]),
    ("core/gossip", &["base"], &["bytes", "minicbor", "thiserror"]),
    ("core/wal", &["base"], &["bytes", "crc32fast", "thiserror"]),
    ("core/state", &["acl", "base"], &["bytes", "minicbor", "serde", "serde_json", "thiserror"]),
    ("core/ui", &["acl", "base"], &["maud", "percent-encoding", "similar"]),
    ("core/local", &["base", "state"], &["bytes", "chrono", "serde", "serde_json", "thiserror"]),
    ("core/kubernetes", &["base", "local"], &["serde", "serde_json"]),
    (
        "core/api",
        &["acl", "base", "local", "raft", "state", "ui"],
        &[
            "bytes",
            "chrono",
            "granit-parser",
            "ipnet",
            "minicbor",
            "percent-encoding",
            "regex",
            "serde",
            "serde_json",
            "thiserror",
            "toml",
        ],
    ),
    (
        "core/xds",
        &["api", "base", "state"],
        &["bytes", "percent-encoding", "prost", "serde", "serde_json"],
    ),
    (
        "core",
        &["acl", "api", "base", "gossip", "local", "raft", "state"],
        &["bytes", "crc32fast", "minicbor", "thiserror"],
    ),
    (
        "io",
        &["acl", "api", "base", "core", "gossip", "local", "raft", "state", "wal", "xds"],
        &[
            "aes-gcm",
            "arc-swap",
            "aws-lc-rs",
            "bytes",
            "crc32fast",
            "data-encoding",
            "flate2",
            "h2",
            "hickory-proto",
            "httlib-huffman",
            "http",
            "http-body-util",
            "hyper",
            "hyper-util",
            "jsonwebtoken",
            "memchr",
            "memmap2",
            "minicbor",
            "nix",
            "percent-encoding",
            "rcgen",
            "rustix",
            "rustls",
            "rustls-native-certs",
            "rustls-webpki",
            "serde",
            "serde_json",
            "socket2",
            "tar",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tokio-util",
            "tracing",
            "url",
            "x509-parser",
        ],
    ),
    (
        "sim",
        &[
            "acl", "agent", "api", "base", "client", "core", "golden", "gossip", "io", "local",
            "raft", "shell", "state", "wal", "xds",
        ],
        &[
            "bytes",
            "clap",
            "h2",
            "http-body-util",
            "hyper",
            "hyper-util",
            "indicatif",
            "mimalloc",
            "regex",
            "rustix",
            "serde_json",
            "tokio",
            "tracing",
            "turmoil",
        ],
    ),
    ("sim/shell", &["api", "base", "core", "local", "raft", "state"], &["bytes"]),
    (
        "server/client",
        &["base", "io", "local"],
        &[
            "bytes",
            "clap",
            "http-body-util",
            "hyper",
            "hyper-util",
            "nix",
            "rustix",
            "serde",
            "serde_json",
            "thiserror",
            "tokio",
            "unicode-width",
        ],
    ),
    (
        "server/cloud",
        &["acl", "api", "base", "client", "io", "kubernetes"],
        &[
            "aws-lc-rs",
            "chrono",
            "data-encoding",
            "hyper",
            "hyper-util",
            "percent-encoding",
            "roxmltree",
            "serde",
            "serde_json",
            "tokio",
            "tracing",
        ],
    ),
    (
        "server/agent",
        &[
            "acl", "api", "base", "client", "cloud", "core", "gossip", "io", "local", "raft",
            "state", "xds",
        ],
        &[
            "bytes",
            "gotmpl",
            "hyper",
            "nix",
            "regex",
            "rustix",
            "serde",
            "serde_json",
            "similar",
            "thiserror",
            "tokio",
            "tracing",
            "tracing-subscriber",
        ],
    ),
    (
        "server/delivery",
        &["api", "base", "client", "io"],
        &[
            "bytes",
            "chrono",
            "gotmpl",
            "hyper",
            "md-5",
            "nix",
            "regex",
            "rustix",
            "serde",
            "serde_json",
            "thiserror",
            "tokio",
        ],
    ),
    (
        "server/import",
        &["api", "base", "client", "io", "local", "state"],
        &[
            "bytes",
            "chrono",
            "clap",
            "flate2",
            "hyper",
            "indicatif",
            "rmpv",
            "serde",
            "serde_json",
            "tar",
            "thiserror",
            "tokio",
        ],
    ),
    (
        "server",
        &[
            "agent", "api", "base", "client", "cloud", "core", "delivery", "import", "io", "local",
            "state", "xds",
        ],
        &[
            "bytes",
            "clap",
            "data-encoding",
            "flate2",
            "hdrhistogram",
            "hickory-proto",
            "hyper",
            "hyper-util",
            "ignore",
            "mimalloc",
            "regex",
            "serde",
            "serde_json",
            "signal-hook",
            "similar",
            "strsim",
            "tar",
            "thiserror",
            "tokio",
        ],
    ),
    (
        "fuzz",
        &[
            "acl",
            "agent",
            "api",
            "base",
            "core",
            "delivery",
            "golden",
            "gossip",
            "io",
            "kubernetes",
            "local",
            "raft",
            "server",
            "sim",
            "state",
            "wal",
            "xds",
        ],
        &[
            "arbitrary",
            "bytes",
            "flate2",
            "hickory-proto",
            "httlib-huffman",
            "http-body-util",
            "hyper",
            "hyper-util",
            "memchr",
            "percent-encoding",
            "serde_json",
            "tokio",
        ],
    ),
    ("tests", &["golden"], &["bytes", "h2", "http", "nix", "rustix", "serde_json", "tokio"]),
    ("tests/golden", &[], &["similar"]),
];

/// Packages that the table must not allow in `core/`, because they do I/O or are not deterministic.
const IMPURE: &[&str] = &["tokio", "hyper", "turmoil", "memmap2", "rand", "hickory-proto", "libc"];

#[test]
fn packages_have_only_allowed_dependencies() {
    for (package, internal, external) in LAYERS {
        for dependency in dependencies(package) {
            let allowed = match dependency.strip_prefix("tribune-") {
                Some(name) => internal.contains(&name),
                None => external.contains(&dependency.as_str()),
            };
            assert!(allowed, "{package} must not depend on {dependency}");
            let impure = package.starts_with("core") && IMPURE.contains(&dependency.as_str());
            assert!(!impure, "{package} is pure and must not depend on {dependency}");
        }
    }
}

#[test]
fn every_package_is_in_the_table() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let members = manifest.split("members = [").nth(1).unwrap().split(']').next().unwrap();
    for member in members.split(',').map(|it| it.trim().trim_matches('"')) {
        let known = member.is_empty() || LAYERS.iter().any(|(package, ..)| *package == member);
        assert!(known, "{member} is not in the table");
    }
}

/// The folders of `core/src`, each with the others that it may import.
const CORE_LAYERS: &[(&str, &str)] = &[
    ("wire", ""),
    ("view", "wire"),
    ("contract", "wire view"),
    ("request", "wire view contract"),
    ("background", "wire view contract"),
    ("cx", "wire view contract"),
    ("common", "wire view contract cx"),
    ("server", "wire view contract cx common"),
    ("client", "wire view contract cx common"),
    ("agent", "wire view contract cx common server client"),
];

/// An import through `lib.rs` names no folder, and so fails too.
#[test]
fn the_folders_of_the_core_import_only_those_below_them() {
    let (source, import) = (root().join("core/src"), regex::Regex::new(r"\bcrate::(\w*)").unwrap());
    for file in files_below(&source, "rs").iter().filter(|it| !it.ends_with("lib.rs")) {
        let path = file.strip_prefix(&source).unwrap().display().to_string();
        let folder = path.split(['/', '.']).next().unwrap();
        let (_, allowed) = CORE_LAYERS.iter().find(|it| it.0 == folder).expect(&path);
        for found in import.captures_iter(&product_code(file)) {
            let is_allowed = allowed.split_whitespace().chain([folder]).any(|it| it == &found[1]);
            assert!(is_allowed, "{path} imports {}", &found[0]);
        }
    }
}

/// The components of an agent: the module in `core/src`, its type, and the components that it may call. All may
/// use `Cx`. Information in the other direction is an event, which `agent.rs` or `server.rs` dispatches.
const COMPONENTS: &[(&str, &str, &[&str])] = &[
    ("common/membership", "Membership", &[]),
    ("common/local", "LocalSync", &[]),
    ("common/copies", "Copies", &["LocalSync"]),
    ("client/home", "Home", &["LocalSync", "Membership"]),
    ("client/tokens", "Tokens", &[]),
    ("client/shared_query", "SharedQueries", &[]),
    ("client/lookups", "Lookups", &["Membership"]),
    ("server/consensus", "Consensus", &[]),
    ("server/replica", "Replica", &[]),
    ("agent/leave", "Leave", &["Consensus", "Membership"]),
    ("server/bootstrap", "Bootstrap", &["Consensus", "Membership"]),
    ("server/contact", "GossipContact", &["Consensus", "Membership"]),
    ("server/discovery", "Discovery", &["Consensus", "Membership"]),
    ("server/publisher", "Publisher", &["Consensus", "Replica"]),
    ("server/read", "Reads", &["Consensus", "Replica"]),
    ("server/write", "Writes", &["Consensus", "LocalSync", "Replica"]),
    ("server/lock", "LockWaits", &["Consensus", "Replica", "Writes"]),
    (
        "server/leadership",
        "Leadership",
        &["Consensus", "GossipContact", "Membership", "Replica", "Writes"],
    ),
];

#[test]
fn components_of_an_agent_call_only_those_below_them() {
    let is_component = |name: &&str| {
        ["Agent", "Client", "Server"].contains(name) || COMPONENTS.iter().any(|it| it.1 == *name)
    };
    for (module, own, allowed) in COMPONENTS {
        let folder = root().join("core/src").join(module);
        let mut files = vec![folder.with_extension("rs")];
        files.extend(files_below(&folder, "rs"));
        for file in files {
            let text = fs::read_to_string(&file).unwrap();
            let imports = text.split("\nuse ").filter_map(|it| it.split(';').next());
            let imports =
                imports.filter(|it| it.starts_with("crate::") || it.starts_with("super::"));
            let names = imports.flat_map(|it| it.split(|it: char| !it.is_alphanumeric()));
            for name in names.filter(is_component).filter(|it| it != own) {
                assert!(allowed.contains(&name), "{} must not use {name}", file.display());
            }
        }
    }
}

/// All other entries have a caller, whose permissions the leader checks.
#[test]
fn only_the_own_work_of_servers_is_proposed_without_a_caller() {
    let permits = concat!("Permit", "::for_duty");
    let found: Vec<_> = sources()
        .into_iter()
        .filter(|it| fs::read_to_string(it).unwrap().contains(permits))
        .collect();
    assert_eq!(found, [root().join("core/src/server/leadership.rs")]);
}

/// The compiler makes a shell handle each output. It cannot make it send each input.
#[test]
fn each_input_of_the_shell_is_simulated_or_a_stated_gap() {
    let code_in = |folder| -> String {
        files_below(&root().join(folder), "rs").iter().map(|it| product_code(it)).collect()
    };
    let (production, level_a) = (code_in("io/src"), code_in("sim/src/world"));
    let readme = fs::read_to_string(root().join("sim/README.md")).unwrap();
    let gaps = readme.split_once("## Gaps").unwrap().1;
    let contract = fs::read_to_string(root().join("core/src/contract/input.rs")).unwrap();
    let variants = contract.split_once("pub enum Input {").unwrap().1.lines();
    let names = variants.filter_map(|it| it.strip_prefix("    ")?.split(['(', ' ', ',']).next());
    let names: Vec<_> = names.filter(|it| it.starts_with(char::is_uppercase)).collect();
    assert!(names.contains(&"Handshake") && names.contains(&"Hashed"), "{names:?}");
    for name in names {
        let input = format!("Input::{name}");
        assert!(production.contains(&input), "production never sends {input}");
        let is_gap = gaps.contains(&format!("`{name}`"));
        assert!(level_a.contains(&input) != is_gap, "{input} is either simulated or a gap");
    }
}

#[test]
fn unsafe_code_is_in_two_files() {
    let mut found = Vec::new();
    for file in sources() {
        let text = fs::read_to_string(&file).unwrap();
        let code = |line: &&str| !line.trim_start().starts_with("//");
        let keyword = concat!("unsafe", " ");
        let used = |line: &str| {
            ["{", "fn", "impl"].iter().any(|it| line.contains(&format!("{keyword}{it}")))
        };
        if text.lines().filter(code).any(used) {
            found.push(file);
        }
    }
    let mut found: Vec<_> = found.iter().map(|it| it.strip_prefix(root()).unwrap()).collect();
    found.sort_unstable();
    assert_eq!(found, ["io/src/disk/wal/segment.rs", "io/src/platform/socket.rs"].map(Path::new));
}

/// The layers of `io` from the bottom, each with its modules. A module may import its own layer and those below.
const IO_LAYERS: &[&str] = &[
    "clock",
    "entropy",
    "frame",
    "limit",
    "platform",
    "memory",
    "semaphore",
    "resolver",
    "address",
    "net",
    "release",
    "tail",
    "throttle",
    "accept",
    "admission",
    "affinity",
    "http_server",
    "disk",
    "tls",
    "backup",
    "engine",
    "fetch",
    "gossip",
    "rpc",
    "observe",
    "edge handle",
    "check",
    "join",
    "driver",
];

/// The modules of its own crate that the files of a module import. Tests may import more.
fn imports_of(module: &str) -> Vec<(PathBuf, String)> {
    let import = regex::Regex::new(r"\bcrate::(\w+|\{[^}]*\})").unwrap();
    let (folder, mut all) = (root().join(module), Vec::new());
    let files = files_below(&folder, "rs").into_iter().chain([folder.with_extension("rs")]);
    for file in files.filter(|it| it.exists() && !it.ends_with("handshake_tests.rs")) {
        let text = fs::read_to_string(&file).unwrap();
        let code = text.lines().filter(|it| !it.trim_start().starts_with("//"));
        for found in code.flat_map(|it| import.captures_iter(it)) {
            let names = found[1].trim_matches(['{', '}']).split(", ");
            all.extend(names.map(|it| (file.clone(), it.split("::").next().unwrap().to_owned())));
        }
    }
    all
}

#[test]
fn lower_rooms_import_nothing_from_above() {
    for (file, name) in imports_of("core/api/src/wire") {
        assert_eq!(name, "wire", "{}", file.display());
    }
    let layer = |module: &str| {
        let found = IO_LAYERS.iter().position(|it| it.split(' ').any(|it| it == module));
        found.unwrap_or_else(|| panic!("the module {module} of io has no layer"))
    };
    let entries = fs::read_dir(root().join("io/src")).unwrap().map(|it| it.unwrap().path());
    for module in
        entries.map(|it| it.file_stem().unwrap().display().to_string()).filter(|it| it != "lib")
    {
        let own = layer(&module);
        for (file, name) in imports_of(&format!("io/src/{module}")) {
            assert!(layer(&name) <= own, "{} imports {name}", file.display());
        }
    }
}

/// The product code of a file, without its comments and its tests.
fn product_code(file: &Path) -> String {
    if file.to_string_lossy().rsplit("/src/").next().unwrap().contains("tests") {
        return String::new();
    }
    let text = fs::read_to_string(file).unwrap();
    let tests = regex::Regex::new(r"\n(#\[cfg\(test\)\]\nmod tests \{|#\[(tokio::)?test)").unwrap();
    let code = tests.split(&text).next().unwrap().lines();
    Vec::from_iter(code.filter(|it| !it.trim_start().starts_with("//"))).join("\n")
}

/// The web interface routes the paths below `/ui/` itself.
#[test]
fn only_the_router_tests_the_path_of_a_request() {
    let test = regex::Regex::new(concat!(
        r"\.path\s*(==|!=|\.(starts_with|ends_with|contains|strip_|split))|",
        r"(==|!=|match|contains\(&)\s*\w+\.path\b[^(]|",
        r#"(==|!=|_with\(|contains\(|strip_\w+\(|split\w*\()\s*b?"/(v1|ui|ofrep)"#,
    ));
    let (test, mut found) = (test.unwrap(), Vec::new());
    assert!(test.is_match(r#"it.path == PATH"#) && test.is_match(r#"it.starts_with("/v1/kv")"#));
    for folder in ["core/src", "core/api/src", "io/src"] {
        for file in files_below(&root().join(folder), "rs") {
            let name = file.strip_prefix(root()).unwrap().to_str().unwrap();
            if !name.starts_with("core/api/src/endpoint")
                && !name.starts_with("core/api/src/v1/ui/")
            {
                let code = product_code(&file);
                found.extend(test.find_iter(&code).map(|it| format!("{name}: {}", it.as_str())));
            }
        }
    }
    assert!(found.is_empty(), "give the endpoint a property instead: {found:#?}");
}

/// The modules among `all` that the code of `module` names. Each is a path such as `edge::http::ui`.
fn named_modules(module: &str, code: &str, all: &BTreeMap<String, String>) -> BTreeSet<String> {
    let path = regex::Regex::new(r"(?:pub\(in [\w:]+\))|((?:\w+::)+)(\w+|\{[^;]*\})").unwrap();
    let mut named = BTreeSet::new();
    for found in path.captures_iter(code).filter(|it| it.get(1).is_some()) {
        for item in found[2].split([',', '{', '}']).map(str::trim).filter(|it| !it.is_empty()) {
            let mut parts = Vec::from_iter(module.split("::"));
            for part in found[1].split("::").chain(item.split("::")) {
                match part {
                    "" | "self" => {}
                    "crate" => parts.clear(),
                    "super" => _ = parts.pop(),
                    name => parts.push(name),
                }
            }
            let mut prefixes = (1..=parts.len()).rev().map(|len| parts[..len].join("::"));
            named.extend(prefixes.find(|it| all.contains_key(it)).filter(|it| it != module));
        }
    }
    named
}

/// The handle counts too, because it holds the state of the edge.
#[test]
fn the_files_of_the_edge_import_each_other_in_no_circle() {
    let source = root().join("io/src");
    let mut code = BTreeMap::new();
    for file in
        files_below(&source.join("edge"), "rs").into_iter().chain([source.join("handle.rs")])
    {
        let name = file.strip_prefix(&source).unwrap().with_extension("").display().to_string();
        code.insert(name.trim_end_matches("/mod").replace('/', "::"), product_code(&file));
    }
    let imports = code.iter().map(|(module, text)| (module, named_modules(module, text, &code)));
    let mut imports = BTreeMap::from_iter(imports);
    assert!(imports[&"edge::client".to_owned()].contains("edge::exchange"));
    // What remains after all modules without imports have gone is in a circle, or imports one.
    while let Some(done) = imports.iter().find(|it| it.1.is_empty()).map(|it| *it.0) {
        imports.remove(done);
        for others in imports.values_mut() {
            others.remove(done);
        }
    }
    assert!(imports.is_empty(), "{imports:#?}");
}

/// One function opens all outgoing connections, so that each of them gets the same options.
#[test]
fn outgoing_connections_are_opened_in_one_file() {
    let opens = concat!("TcpStream", "::connect(");
    let shell = ["io/src", "server"].map(|it| root().join(it));
    let files = sources().into_iter().filter(|it| shell.iter().any(|dir| it.starts_with(dir)));
    let files = files.filter(|it| !it.to_string_lossy().contains("tests"));
    let found: Vec<_> =
        files.filter(|it| fs::read_to_string(it).unwrap().contains(opens)).collect();
    assert_eq!(found, [root().join("io/src/net.rs")]);
}

/// Tokio would look them up in the blocking pool, where the disk then waits behind a silent name server.
#[test]
fn names_are_looked_up_by_the_resolver() {
    let files = ["io/src", "server"].map(|it| files_below(&root().join(it), "rs")).concat();
    let found = Vec::from_iter(files.iter().filter(|it| product_code(it).contains("lookup_host")));
    assert!(found.is_empty(), "use `tribune_io::resolver`: {found:#?}");
}

/// The compiler finds missing system calls only when it checks for macOS, and missing files not even then.
#[test]
fn what_only_linux_has_is_in_the_module_platform() {
    let specific = regex::Regex::new(concat!(
        r#""/(proc|sys)\b|"/dev/log|"/etc/(machine-id|os-release)|"systemctl"|"xdg-open"|"#,
        r"\b(target_os|os::linux|IS_LINUX|proc_path|read_proc)\b|mmsg|memfd|subreaper|ioctl_|prctl|inotify|epoll",
    ));
    let (specific, mut found) = (specific.unwrap(), Vec::new());
    for file in sources() {
        let path = file.strip_prefix(root()).unwrap().to_str().unwrap();
        if ["src/platform.rs", "src/platform/", "tests", "benches/"]
            .iter()
            .any(|it| path.contains(it))
        {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let code = text.lines().filter(|it| !it.trim_start().starts_with("//"));
        found.extend(
            code.filter(|it| specific.is_match(it)).map(|it| format!("{path}: {}", it.trim())),
        );
    }
    assert!(found.is_empty(), "move these to `platform`, and add a portable branch: {found:#?}");
}

/// Only Cargo needs the caller's settings, such as a proxy.
#[test]
fn tests_start_programs_through_the_harness() {
    let starts = |file: &PathBuf| {
        let text = fs::read_to_string(file).unwrap();
        text.lines().any(|it| it.contains(concat!("Command", "::new(")) && !it.contains("CARGO"))
    };
    let files = sources().into_iter().filter(|it| it.starts_with(root().join("tests")));
    assert_eq!(files.filter(starts).collect::<Vec<_>>(), [root().join("tests/src/child.rs")]);
}

/// Cargo does not build again when a clone moves, so a program from `.ci/cache` would read the files of another clone.
#[test]
fn no_program_has_the_path_of_its_build() {
    let path = regex::Regex::new(r#"env!\("CARGO_(MANIFEST_|BIN_EXE_|TARGET_TMPDIR)"#).unwrap();
    let has_path = |file: &PathBuf| path.is_match(&fs::read_to_string(file).unwrap());
    let found: Vec<_> = sources().into_iter().filter(has_path).collect();
    assert_eq!(found, [root().join("tests/golden/src/lib.rs")], "use `tribune_golden::root`");
}

#[test]
fn every_core_crate_forbids_unsafe_code() {
    for (package, ..) in LAYERS.iter().filter(|(package, ..)| package.starts_with("core")) {
        let text = fs::read_to_string(root().join(package).join("src/lib.rs")).unwrap();
        assert!(text.contains("#![forbid(unsafe_code)]"), "{package}");
    }
}

#[test]
fn no_source_file_has_more_than_800_lines() {
    for file in sources() {
        let lines = fs::read_to_string(&file).unwrap().lines().count();
        assert!(
            lines <= 800,
            "{} has {lines} lines: move one of its topics to another file",
            file.display()
        );
    }
}

/// A reader should find the correct algorithm without skipping faulty branches. Modules called `planted` are
/// exempt, because they contain only faulty code.
#[test]
fn no_function_has_more_than_one_planted_bug() {
    let mut offenders = Vec::new();
    for file in sources().iter().filter(|it| !it.ends_with("planted.rs") && !it.ends_with(file!()))
    {
        let text = fs::read_to_string(file).unwrap();
        let names = functions_with_several_bugs(&text);
        offenders.extend(names.iter().map(|name| format!("{}: {name}", file.display())));
    }
    assert!(
        offenders.is_empty(),
        "split these functions, or use a module `planted`: {offenders:#?}"
    );
}

#[test]
fn planted_bugs_are_counted_per_function_without_comments_and_log_macros() {
    let source = "
        fn one() { bug!(R01); debug!(x); } // bug!(R02)
        pub fn two() {
            bug!(R03) || !bug!(R04)
        }
        fn another() { bug!(R05) }";
    assert_eq!(functions_with_several_bugs(source), ["two"]);
}

/// Returns the names of the functions with more than one `bug!`. A function ends where the next one starts.
fn functions_with_several_bugs(source: &str) -> Vec<String> {
    let lines: Vec<_> = source.lines().filter_map(|it| it.split("//").next()).collect();
    let code = lines.join("\n").replace("debug!", "");
    let functions = code.split("fn ").skip(1).filter(|it| 1 < it.matches("bug!(").count());
    functions.filter_map(|it| it.split(['(', '<']).next()).map(str::to_owned).collect()
}

/// These words hide the subject of a sentence. Write "the leader", "the client agent" or "this connection"
/// instead.
#[test]
fn no_source_or_document_contains_a_vague_word() {
    let mut found = Vec::new();
    for file in sources().into_iter().chain(documents()).filter(|it| !it.ends_with(file!())) {
        let text = fs::read_to_string(&file).unwrap().to_lowercase();
        for (number, line) in (1..).zip(text.lines()) {
            let words = VAGUE_WORDS.iter().filter(|it| line.contains(**it));
            found.extend(words.map(|word| format!("{}:{number}: {word}", file.display())));
        }
    }
    assert!(found.is_empty(), "name the subject instead: {found:#?}");
}

const VAGUE_WORDS: &[&str] =
    &["whoever", "whatever", "whom", "somebody", "nobody", "everybody", "anybody"];

/// Returns the dependencies of `package` without its development dependencies.
fn dependencies(package: &str) -> Vec<String> {
    let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
    let Some(section) = manifest.split("\n[dependencies]\n").nth(1) else { return Vec::new() };
    let section = section.split("\n[").next().unwrap();
    let names = section.lines().filter_map(|it| it.split(['.', ' ', '=']).next());
    names.filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

/// Returns the Rust files of all packages in the table.
fn sources() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (package, ..) in LAYERS {
        for folder in ["src", "tests", "benches"] {
            files.extend(files_below(&root().join(package).join(folder), "rs"));
        }
    }
    files.sort();
    files
}

/// Returns the Markdown files of the project and of its packages.
fn documents() -> Vec<PathBuf> {
    let folders = LAYERS.iter().map(|(package, ..)| *package).chain(["."]);
    let entries = folders.filter_map(|it| fs::read_dir(root().join(it)).ok()).flatten();
    let paths = entries.map(|it| it.unwrap().path());
    paths
        .filter(|it| it.extension().is_some_and(|it| it == "md"))
        .chain(files_below(&root().join("docs"), "md"))
        .collect()
}
