//! What `tribune import` reads: a snapshot of Consul, the answers of ZooKeeper, and those of etcd. Each gives rows or
//! an error.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;

fuzz_target!(|bytes: &[u8]| { tribune_server::cli::fuzz::import(bytes) });
