//! Tests of the operator's decisions against a model of Kubernetes and of the cluster.
#![cfg(test)]

mod cases;
mod seeded;
mod world;
