//! A queue's options in responses, and their schemas. Both come from [`QUEUE_OPTIONS`].

use queen_model::{
    OptionKind, OptionRange, OptionUnit, OptionValue, Preset, QUEUE_OPTIONS, QueueOption,
    QueueOptions,
};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use utoipa::openapi::schema::SchemaType;
use utoipa::openapi::{KnownFormat, ObjectBuilder, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

/// The basic options without the labels, which the status of a queue and the report of a message
/// show.
pub struct Options(QueueOptions);

/// The extended options.
pub struct RetryOptions(QueueOptions);

/// The `options` of a configure request.
pub struct QueueOptionsRequest;

impl Options {
    pub fn of(options: &QueueOptions) -> Self {
        Self(options.clone())
    }
}

impl RetryOptions {
    pub fn of(options: &QueueOptions) -> Self {
        Self(options.extended())
    }
}

/// The fields of [`Options`] or of [`RetryOptions`].
fn fields(are_basic: bool) -> impl Iterator<Item = (&'static str, &'static QueueOption)> {
    let options = QUEUE_OPTIONS
        .iter()
        .filter(move |option| !option.is_label() && option.is_extended != are_basic);
    options.flat_map(|option| option.names().map(move |name| (name, option)))
}

macro_rules! response {
    ($type:ty, are_basic: $are_basic:literal) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let field = |(name, option): (_, &QueueOption)| {
                    (name, to_json(option, option.value(&self.0)))
                };
                serializer.collect_map(fields($are_basic).map(field))
            }
        }

        impl PartialSchema for $type {
            fn schema() -> RefOr<Schema> {
                let add = |object: ObjectBuilder, (name, option)| {
                    object.property(name, typed(option, false)).required(name)
                };
                fields($are_basic).fold(ObjectBuilder::new(), add).into()
            }
        }

        impl ToSchema for $type {}
    };
}

response!(Options, are_basic: true);
response!(RetryOptions, are_basic: false);

/// A value as the API writes it. A whole decimal has no fraction.
pub fn to_json(option: &QueueOption, value: OptionValue) -> Value {
    match value {
        OptionValue::Boolean(value) => value.into(),
        OptionValue::Text(text) => text.into(),
        OptionValue::Number(number) if option.kind == OptionKind::Decimal => {
            option.number_text(number).parse().map_or(Value::Null, Value::Number)
        }
        OptionValue::Number(number) => number.into(),
    }
}

fn typed(option: &QueueOption, is_nullable: bool) -> ObjectBuilder {
    let (kind, format) = match option.kind {
        OptionKind::Boolean => (Type::Boolean, None),
        OptionKind::Integer | OptionKind::Unsigned => (Type::Integer, Some(KnownFormat::Int32)),
        OptionKind::Size => (Type::Integer, Some(KnownFormat::Int64)),
        OptionKind::Decimal => (Type::Number, Some(KnownFormat::Double)),
        OptionKind::Text => (Type::String, None),
    };
    ObjectBuilder::new()
        .schema_type(if is_nullable {
            SchemaType::from_iter([kind, Type::Null])
        } else {
            kind.into()
        })
        .format(format.map(SchemaFormat::KnownFormat))
        .minimum((option.kind == OptionKind::Unsigned).then_some(0))
}

impl PartialSchema for QueueOptionsRequest {
    fn schema() -> RefOr<Schema> {
        let mut object = ObjectBuilder::new().description(Some(markdown()));
        for (position, option) in QUEUE_OPTIONS.iter().enumerate() {
            object = object.property(option.name, described(option, position));
            if let Some(alias) = option.alias {
                let description = format!("Another name for `{}`.", option.name);
                object = object.property(alias, typed(option, true).description(Some(description)));
            }
        }
        object.into()
    }
}

impl ToSchema for QueueOptionsRequest {}

/// The schema of an option in a request. The dashboard builds its form from it, including the `x-` fields.
fn described(option: &QueueOption, position: usize) -> ObjectBuilder {
    let extensions = [
        ("x-position", json!(position)),
        ("x-section", json!(option.section)),
        ("x-unit", json!(unit(option))),
        ("x-recommended", json!(recommended(option))),
    ];
    let schema = typed(option, true)
        .title(option.section.map(|_| option.title))
        .description(Some(option.description()))
        .default(default(option))
        .extensions(Some(extensions.into_iter().filter(|(_, value)| !value.is_null()).collect()));
    if let OptionRange::OneOf(names) = option.range {
        return schema.enum_values(Some(names.iter().map(|name| json!(name)).chain([Value::Null])));
    }
    let OptionRange::Between(min, max) = option.range else { return schema };
    let number = |bound| to_json(option, OptionValue::Number(bound)).as_f64();
    schema.minimum(number(min)).maximum(number(max))
}

/// The default under the preset `none`.
fn default(option: &QueueOption) -> Option<Value> {
    (!option.is_unset_by_default).then(|| to_json(option, option.default_value()))
}

/// The default under the preset `recommended`, if that is another.
fn recommended(option: &QueueOption) -> Option<Value> {
    let value = to_json(option, option.value(&Preset::Recommended.defaults()));
    default(option).is_some_and(|other| other != value).then_some(value)
}

fn default_text(option: &QueueOption) -> String {
    match (recommended(option), default(option)) {
        (Some(value), _) if option.name == "preset" => format!("`{value}`"),
        (Some(value), Some(other)) => format!("`{value}` (`{other}` with the preset `none`)"),
        (_, Some(value)) => format!("`{value}`"),
        (_, None) => "not set".to_owned(),
    }
}

fn unit(option: &QueueOption) -> Option<&'static str> {
    match option.unit? {
        OptionUnit::Seconds => Some("seconds"),
        OptionUnit::Milliseconds => Some("milliseconds"),
    }
}

/// The table in the reference.
fn markdown() -> String {
    let row = |option: &QueueOption| {
        let text = |number| option.number_text(number);
        let range = match option.range {
            OptionRange::Floor(min) => Some(format!("at least {}", text(min))),
            OptionRange::Clamped(min, max) if max == i64::from(i32::MAX) => {
                Some(format!("at least {}", text(min)))
            }
            OptionRange::Clamped(min, max) | OptionRange::Between(min, max) => {
                Some(format!("{} to {}", text(min), text(max)))
            }
            OptionRange::OneOf(names) => Some(format!("`{}`", names.join("`, `"))),
            OptionRange::Label(max) => Some(format!("at most {max} bytes")),
            OptionRange::Identifier(max) => Some(format!("`[A-Za-z0-9._-]{{0,{max}}}`")),
            OptionRange::Any => None,
        };
        let values: Vec<&str> = unit(option).into_iter().chain(range.as_deref()).collect();
        format!(
            "\n| `{}` | {} | {} | {} |",
            option.names().collect::<Vec<_>>().join("`, `"),
            default_text(option),
            values.join(", "),
            option.description()
        )
    };
    let head = "| option | default | values | description |\n| --- | --- | --- | --- |";
    head.to_owned() + &QUEUE_OPTIONS.iter().map(row).collect::<String>()
}
