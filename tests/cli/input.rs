//! Scenario and replay files as people write them.
