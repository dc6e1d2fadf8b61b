//! x
pub(crate) fn ids(count: usize) -> Vec<queen_record::ids::Uuid> {
    (1..=count as u64).map(|n| queen_record::ids::Uuid::v7(5000, 0, n)).collect()
}
