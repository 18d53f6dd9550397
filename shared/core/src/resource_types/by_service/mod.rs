//! The table of [`TypeFacts`](super::TypeFacts), in one file for each service or group of services. Start with
//! `lambda`.
//!
//! A question that concerns many services, such as whether a type holds data, has its own file in the parent folder.

pub(super) mod analytics;
pub(super) mod api_gateway;
pub(super) mod appsync;
pub(super) mod cloudformation;
pub(super) mod cognito;
pub(super) mod compute;
pub(super) mod containers;
pub(super) mod databases;
pub(super) mod developer_tools;
pub(super) mod ec2;
pub(super) mod iam;
pub(super) mod lambda;
pub(super) mod load_balancing;
pub(super) mod management;
pub(super) mod media;
pub(super) mod messaging;
pub(super) mod monitoring;
pub(super) mod networking;
pub(super) mod rds;
pub(super) mod security;
pub(super) mod storage;
