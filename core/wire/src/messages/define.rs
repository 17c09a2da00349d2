//! The macros that declare messages.

/// Declares structs in the flexible encoding, with public fields, `Default` and `with_` setters.
///
/// A field is `name: Type [= default] [, since VERSION] [, tag TAG];`, and an `Option` is nullable.
/// Tags must ascend. A field that a version lacks is left out, and unknown tags are skipped.
#[macro_export]
macro_rules! flexible_structs {
    (@first $value:expr $(, $other:expr)?) => { $value };
    (@untagged $code:block) => { $code };
    (@untagged $code:block $tag:literal) => {};
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {$(
            $(#[$doc:meta])*
            $field:ident: $type:ty $(= $default:expr)?
                $(, since $since:literal)? $(, tag $tag:literal)?;
        )*}
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, unreachable_pub, reason = "the fields are those of Kafka's schema")]
        $visibility struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        const _: () = {
            use ::kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
            use $crate::messages::field::{self, Field, Result};

            impl Default for $name {
                fn default() -> Self {
                    Self {
                        $($field: $crate::flexible_structs!(
                            @first $($default,)? Default::default()
                        ),)*
                    }
                }
            }

            #[allow(dead_code, unreachable_pub, reason = "every field has a setter")]
            impl $name {$(field::paste! {
                /// Sets the field.
                #[must_use]
                #[inline]
                pub fn [<with_ $field>](mut self, value: $type) -> Self {
                    self.$field = value;
                    self
                }
            })*}

            impl field::Nullable for $name {
                const IS_STRUCT: bool = true;
            }

            impl Field for $name {
                fn write(&self, out: &mut field::Sink<'_>, version: i16) {
                    $($crate::flexible_structs!(@untagged {
                        if $crate::flexible_structs!(@first $(version >= $since,)? true) {
                            Field::write(&self.$field, out, version);
                        }
                    } $($tag)?);)*
                    field::write_tags(out, &[$($(
                        ($tag, field::tagged(&self.$field, &Self::default().$field, version)),
                    )?)*]);
                }

                fn read(input: &mut dyn ByteBuf, version: i16) -> Result<Self> {
                    let mut message = Self::default();
                    $($crate::flexible_structs!(@untagged {
                        if $crate::flexible_structs!(@first $(version >= $since,)? true) {
                            message.$field = Field::read(input, version)?;
                        }
                    } $($tag)?);)*
                    field::read_tags(input, &mut |_tag, _value| {
                        $($(if _tag == $tag {
                            message.$field = Field::read(_value, version)?;
                        })?)*
                        Ok(())
                    })?;
                    Ok(message)
                }
            }

            impl ::kafka_protocol::protocol::Encodable for $name {
                fn encode<B: ByteBufMut>(&self, out: &mut B, version: i16) -> Result<()> {
                    Field::write(self, &mut |bytes| out.put_slice(bytes), version);
                    Ok(())
                }

                fn compute_size(&self, version: i16) -> Result<usize> {
                    let mut size = 0;
                    Field::write(self, &mut |bytes| size += bytes.len(), version);
                    Ok(size)
                }
            }

            impl ::kafka_protocol::protocol::Decodable for $name {
                fn decode<B: ByteBuf>(input: &mut B, version: i16) -> Result<Self> {
                    Field::read(input, version)
                }
            }
        };
    )*};
}

/// Makes two structs the request and the response of an API.
macro_rules! api {
    ($key:ident, $min:literal..=$max:literal, $request:ty, $response:ty) => {
        api!(@message $request, $min, $max, 2);
        api!(@message $response, $min, $max, 1);

        impl kafka_protocol::protocol::Request for $request {
            const KEY: i16 = crate::codec::ApiKey::$key as i16;
            type Response = $response;
        }
    };
    (@message $message:ty, $min:literal, $max:literal, $header:literal) => {
        impl kafka_protocol::protocol::Message for $message {
            const VERSIONS: kafka_protocol::protocol::VersionRange =
                kafka_protocol::protocol::VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<kafka_protocol::protocol::VersionRange> = None;
        }

        impl kafka_protocol::protocol::HeaderVersion for $message {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }
    };
}

pub(super) use api;
