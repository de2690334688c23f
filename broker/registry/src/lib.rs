//! The schema registry's state machine.
