//! Declares a frozen table together with its conversions.

/// Copies a released value into its counterpart in [`Config`](crate::Config), or the reverse. Types that both share
/// convert to themselves.
pub trait Convert<T> {
    /// Makes the copy. Keys that the released type lacks are dropped, or take their defaults.
    fn convert(&self) -> T;
}

impl<T: Clone> Convert<T> for T {
    fn convert(&self) -> T {
        self.clone()
    }
}

/// Converts every item.
pub fn each<'a, A: Convert<B> + 'a, B>(items: impl IntoIterator<Item = &'a A>) -> Vec<B> {
    items.into_iter().map(A::convert).collect()
}

/// Declares `struct Frozen = Current { released fields; ..defaults of later fields }`.
macro_rules! frozen {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident = $current:ty { $($field:ident: $type:ty),*; ..$later:expr }
    )*) => {$(
        $(#[$attribute])*
        pub struct $name {
            $(
                #[doc = concat!("See `", stringify!($field), "` in the scenario reference.")]
                pub $field: $type,
            )*
        }

        impl Convert<$name> for $current {
            fn convert(&self) -> $name {
                $name { $($field: self.$field.convert(),)* }
            }
        }

        impl Convert<$current> for $name {
            #[allow(clippy::needless_update, reason = "the current table may gain fields")]
            fn convert(&self) -> $current {
                type Current = $current;
                Current { $($field: self.$field.convert(),)* ..$later }
            }
        }

        convert_containers!($name => $current);
        convert_containers!($current => $name);
        serde_through!($name = $current);
    )*};
}

macro_rules! convert_containers {
    ($from:ty => $to:ty) => {
        impl Convert<Option<$to>> for Option<$from> {
            fn convert(&self) -> Option<$to> {
                self.as_ref().map(Convert::convert)
            }
        }

        impl Convert<Vec<$to>> for Vec<$from> {
            fn convert(&self) -> Vec<$to> {
                super::each(self)
            }
        }
    };
}

/// Implements serde and the JSON Schema through the current type. Input that would lose a key is refused.
macro_rules! serde_through {
    ($name:ident = $current:ty) => {
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Convert::<$current>::convert(self).serialize(serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let current = <$current>::deserialize(deserializer)?;
                let frozen: Self = current.convert();
                if Convert::<$current>::convert(&frozen) == current {
                    return Ok(frozen);
                }
                let (whole, kept) = (serde_json::json!(current), serde_json::json!(frozen));
                let lost = super::overlay::difference(&whole, &kept);
                let key = super::overlay::first_key(&lost).unwrap_or_else(|| whole.to_string());
                Err(serde::de::Error::custom(format!(
                    "`{}` cannot hold {key}; read it as part of a `Scenario`",
                    stringify!($name)
                )))
            }
        }

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$current>::schema_name()
            }

            fn schema_id() -> std::borrow::Cow<'static, str> {
                <$current>::schema_id()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$current>::json_schema(generator)
            }
        }
    };
}
