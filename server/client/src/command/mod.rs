//! The parts that all commands share: the flags that name an agent, a blocking client, the terminal, and hints.

pub mod client;
pub mod colour;
pub mod hint;
pub mod keyboard;
pub mod table;
pub mod target;
pub mod terminal;
