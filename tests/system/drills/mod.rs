//! Drills: faults that last, on real processes.

#![allow(dead_code, reason = "no drill uses the machines yet")]

mod clock;
mod disk;
mod machine;
mod plan;
mod site;
mod supervisor;
