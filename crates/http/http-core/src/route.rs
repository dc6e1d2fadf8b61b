//! How a route is declared: `#[utoipa::path]` on its handler gives the method, the path and the description, and an entry in the
//! file's [`routes!`](crate::routes) block gives its [`Rules`].

pub mod rules;
mod table;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::call::Call;
use crate::error::{ApiError, Handled};
pub use rules::Rules;
pub use table::{Endpoint, Serve, Server, Table};
pub use {axum, utoipa_axum};

/// A method and a path that the server accepts.
#[derive(Debug)]
pub struct Route {
    /// The OpenAPI operation ID.
    pub id: &'static str,
    pub method: &'static str,
    /// Parameters are in braces. One that starts with `*` matches the rest of the path.
    pub path: &'static str,
    pub rules: Rules,
    /// The position of its handler in the list that `handlers` builds.
    pub handler: usize,
    /// The names of the handler's arguments.
    pub arguments: &'static [&'static str],
    /// Whether this is one of the [`Rules::aliases`] of another route.
    pub is_alias: bool,
    /// The names of the path's parameters, in order.
    pub path_names: Vec<&'static str>,
    /// The names of the documented query parameters.
    pub query_names: Vec<String>,
    pub has_body: bool,
}

/// The route of a request, with the decoded values of its path parameters.
#[derive(Debug)]
pub struct Matched {
    pub route: &'static Route,
    pub values: Vec<String>,
}

/// A route's handler.
pub type Handler = for<'a> fn(&'a Call<'a>, Arguments<'a>) -> BoxFuture<'a, Handled>;

/// The source of a handler's arguments.
#[derive(Clone, Copy)]
pub struct Arguments<'a> {
    pub matched: &'a Matched,
    pub body: &'a Bytes,
}

/// A type that a handler can take: text is the path parameter of that name, and bytes are the request body.
pub trait Argument<'a>: Sized {
    fn extract(from: Arguments<'a>, name: &str) -> Result<Self, ApiError>;
}

/// For a parameter that only some paths of a handler have.
impl<'a> Argument<'a> for Option<&'a str> {
    fn extract(from: Arguments<'a>, name: &str) -> Result<Self, ApiError> {
        let Matched { route, values } = from.matched;
        let mut named = route.path_names.iter().zip(values);
        Ok(named.find(|(known, _)| **known == name).map(|(_, value)| value.as_str()))
    }
}

impl Argument<'_> for Option<String> {
    fn extract(from: Arguments<'_>, name: &str) -> Result<Self, ApiError> {
        Ok(<Option<&str>>::extract(from, name)?.map(str::to_owned))
    }
}

impl<'a> Argument<'a> for &'a str {
    fn extract(from: Arguments<'a>, name: &str) -> Result<Self, ApiError> {
        <Option<&str>>::extract(from, name)?.ok_or_else(|| {
            let route = from.matched.route.path;
            tracing::error!(route, name, "a handler takes a parameter that its path does not have");
            ApiError::panicked()
        })
    }
}

impl Argument<'_> for String {
    fn extract(from: Arguments<'_>, name: &str) -> Result<Self, ApiError> {
        <&str>::extract(from, name).map(str::to_owned)
    }
}

impl<'a> Argument<'a> for &'a Bytes {
    fn extract(from: Arguments<'a>, _: &str) -> Result<Self, ApiError> {
        Ok(from.body)
    }
}

impl<'a> Argument<'a> for &'a [u8] {
    fn extract(from: Arguments<'a>, _: &str) -> Result<Self, ApiError> {
        Ok(from.body)
    }
}

/// Declares the routes of a file. Each entry is a call of a handler without its first argument, followed by the route's rules.
///
/// ```text
/// routes! {
///     put(namespace, key, body).await {
///         access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Stores,
///         errors: ErrorFormat::Kv,
///     }
/// }
/// ```
///
/// The first six fields are required. Any other field of [`Rules`] may follow. Calls that are separated by commas share the rules.
#[macro_export]
macro_rules! routes {
    ($($($name:ident($($argument:ident),*) $(.$wait:tt)?),+ {
        access: $access:ident, scope: $scope:ident, effect: $effect:ident, retry: $retry:ident,
        locality: $locality:ident, load: $load:ident, $($field:ident: $value:expr,)*
    })+) => {
        pub(crate) fn declare(table: &mut $crate::route::Table) {
            use $crate::route::rules::*;
            use $crate::route::{axum, utoipa_axum};
            $({
                let required = Rules::new(
                    Level::$access, Scope::$scope, Effect::$effect, Retry::$retry, Locality::$locality, Load::$load,
                );
                let rules = Rules { $($field: $value,)* ..required };
                // utoipa-axum finds the description under the handler's name, and routes to the value of that name.
                $(let $name = table.next_endpoint();
                table.add(utoipa_axum::routes!($name), &[$(stringify!($argument)),*], &rules);)+
            })+
        }

        pub(crate) fn handlers(list: &mut Vec<$crate::route::Handler>) {
            $($(list.push(|call, _arguments| {
                Box::pin(async move {
                    $name(call $(, $crate::route::Argument::extract(_arguments, stringify!($argument))?)*) $(.$wait)?
                })
            });)+)+
        }
    };
}

/// Collects the routes of the listed modules or crates.
#[macro_export]
macro_rules! routes_of {
    ($visibility:vis mod $($($module:ident)::+),+ $(,)?) => {
        /// Adds the routes to a table.
        $visibility fn declare(table: &mut $crate::route::Table) {
            $($($module)::+::declare(table);)+
        }

        /// Adds their handlers to a list, in the same order.
        $visibility fn handlers(list: &mut Vec<$crate::route::Handler>) {
            $($($module)::+::handlers(list);)+
        }
    };
}
