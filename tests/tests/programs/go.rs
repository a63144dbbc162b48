//! Compiles the Go example of `docs/applications.md` with HashiCorp's client, and runs it.

use std::fs;

use tribune_tests::agent::{eventually, scratch};
use tribune_tests::child::clean_command;

use crate::sandbox;
use crate::site::{Daemon, code_block, installed, output, program};

#[test]
#[ignore = "needs Go and its Consul client: use tests/run-programs"]
fn the_example_registers_discovers_and_watches_over_https() {
    sandbox::run("go::the_example_registers_discovers_and_watches_over_https", |site| {
        site.write("main.go", &code_block(PAGE, "file=main.go"));
        let mut build = site.command("go build -o shop main.go");
        build.env("GO111MODULE", "off").env("CGO_ENABLED", "0");
        output(build.env("GOPATH", installed().join("debian/usr/share/gocode")));

        let agent = site.join_with_https("c2");
        let token = site.founder.new_token(&code_block(PAGE, "file=shop.hcl"));
        site.call("PUT", "/v1/kv/config/shop/colour", "blue");
        let _web = Daemon::start(&mut program(&scratch(), "python -m http.server 9000"));

        let mut shop = clean_command(site.dir.join("shop"));
        shop.current_dir(&site.dir).env("CONSUL_HTTP_TOKEN", token);
        shop.env("CONSUL_HTTP_ADDR", agent.https_url().unwrap());
        let _shop = Daemon::start(shop.env("CONSUL_CACERT", agent.data().join("tls/ca.pem")));
        let printed = || fs::read_to_string(site.dir.join("daemon.log")).unwrap();
        eventually("the program has read the key", || printed().contains("blue"));
        site.call("PUT", "/v1/kv/config/shop/colour", "green");
        eventually("the program has seen the change", || printed().contains("green"));
        let address = site.read("/v1/catalog/node/c2")["Node"]["Address"].clone();
        let found = format!("found {} 9000\n", address.as_str().unwrap());
        assert_eq!(printed(), found + "colour blue\ncolour green\n");
    });
}

const PAGE: &str = "docs/applications.md";
