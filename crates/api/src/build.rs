//! Struct literals for the types that can grow.

/// A struct literal of a `#[non_exhaustive]` type. Fields that it does not name have their defaults, or come from `..base`.
#[macro_export]
macro_rules! build {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($type:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $crate::build!($type { $($field $(: $value)?,)* ..$type::default() })
    };
    ($type:ident { $($field:ident $(: $value:expr)?,)* ..$base:expr }) => {{
        let mut built: $type = $base;
        $(built.$field = $crate::build!(@value $field $($value)?);)*
        built
    }};
}
