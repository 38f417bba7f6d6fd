//! The binary, as users run it.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../common/mod.rs"]
mod common;

use common::sandbox;

mod answers;
mod calibrate;
mod catalog;
mod combinations;
mod compare;
mod compatibility;
mod config;
mod confirmation;
mod conform;
mod diagnose;
mod diagram;
mod examples;
mod exec;
mod exec_applications;
mod exec_atomic;
mod exec_parity;
mod exec_verdicts;
mod first_run;
mod fixtures;
mod hunt;
mod hunt_baseline;
mod identity;
mod input;
mod latency;
mod live;
mod load;
mod manual;
mod output;
mod plain;
mod plan;
mod plan_memory;
mod profiles;
mod protocol;
mod raw;
mod real_server;
mod regret;
mod released_api;
mod report;
mod results;
mod scale;
mod secrets;
mod serve;
mod serve_clients;
mod serve_exec;
mod serve_guide;
mod serve_hostile;
mod serve_live;
mod served;
mod short_runs;
mod signals;
mod sim;
mod study;
mod study_load;
mod subjects;
mod switch;
mod unattended;
mod usage;
