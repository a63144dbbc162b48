//! Tells the tests whether the build is unoptimised. The slow ones are then ignored.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(unoptimised)");
    if std::env::var("OPT_LEVEL").is_ok_and(|it| it == "0") {
        println!("cargo::rustc-cfg=unoptimised");
    }
}
