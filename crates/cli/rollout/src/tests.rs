//! Tests of the operator's decisions against a model of Kubernetes and of the cluster.

mod cases;
mod seeded;
mod world;
