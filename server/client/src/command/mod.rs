//! The parts that all commands share: the flags that name an agent, a blocking client, and the terminal.

pub mod client;
pub mod table;
pub mod target;
pub mod terminal;
