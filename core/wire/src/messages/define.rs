//! The macro that declares the layouts of records.

/// Declares structs with public fields, `Default`, `with_` setters, a codec and a schema.
///
/// A field is `name: Type [= default] [, since VERSION [, until VERSION]] [, tag TAG];`, and an
/// `Option` is nullable. A field that a version lacks is left out, and unknown tags are skipped.
/// `Encodable` and `Decodable` use the flexible encoding; `Field` also has the classic one.
#[macro_export]
macro_rules! flexible_structs {
    (@first $value:expr $(, $other:expr)?) => { $value };
    (@has $version:ident [] []) => { true };
    (@has $version:ident [$since:literal] []) => { $version.number >= $since };
    (@has $version:ident [$since:literal] [$until:literal]) => {
        ($since..=$until).contains(&$version.number)
    };
    (@untagged $code:block) => { $code };
    (@untagged $code:block $tag:literal) => {};
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {$(
            $(#[$doc:meta])*
            $field:ident: $type:ty $(= $default:expr)?
                $(, since $since:literal)? $(, until $until:literal)? $(, tag $tag:literal)?;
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
            use $crate::messages::field::{self, CodecResult, Field, Result, Version};
            use $crate::messages::schema::{FieldSchema, Kind};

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

            impl field::Nullable for $name {}

            impl Field for $name {
                const KIND: Kind = Kind::Struct(&[$(FieldSchema {
                    name: stringify!($field),
                    kind: <$type as Field>::KIND,
                    since: $crate::flexible_structs!(@first $($since,)? 0),
                    until: $crate::flexible_structs!(@first $($until,)? i16::MAX),
                    is_nullable: <$type as Field>::IS_NULLABLE,
                    tag: $crate::flexible_structs!(@first $(Some($tag),)? None),
                },)*]);

                fn write(&self, out: &mut field::Sink<'_>, version: Version) {
                    $($crate::flexible_structs!(@untagged {
                        if $crate::flexible_structs!(@has version [$($since)?] [$($until)?]) {
                            Field::write(&self.$field, out, version);
                        }
                    } $($tag)?);)*
                    if version.is_flexible {
                        field::write_tags(out, &mut [$($(
                            ($tag, field::tagged(&self.$field, &Self::default().$field, version)),
                        )?)*]);
                    }
                }

                fn read(input: &mut dyn ByteBuf, version: Version) -> Result<Self> {
                    let mut message = Self::default();
                    $($crate::flexible_structs!(@untagged {
                        if $crate::flexible_structs!(@has version [$($since)?] [$($until)?]) {
                            message.$field = Field::read(input, version)?;
                        }
                    } $($tag)?);)*
                    if version.is_flexible {
                        field::read_tags(input, &mut |_tag, _value| {
                            $($(if _tag == $tag {
                                message.$field = Field::read_tagged(_value, version)?;
                            })?)*
                            Ok(())
                        })?;
                    }
                    Ok(message)
                }
            }

            impl ::kafka_protocol::protocol::Encodable for $name {
                fn encode<B: ByteBufMut>(&self, out: &mut B, version: i16) -> CodecResult<()> {
                    let version = Version::flexible(version);
                    Field::write(self, &mut |bytes| out.put_slice(bytes), version);
                    Ok(())
                }

                fn compute_size(&self, version: i16) -> CodecResult<usize> {
                    let mut size = 0;
                    let version = Version::flexible(version);
                    Field::write(self, &mut |bytes| size += bytes.len(), version);
                    Ok(size)
                }
            }

            impl ::kafka_protocol::protocol::Decodable for $name {
                fn decode<B: ByteBuf>(input: &mut B, version: i16) -> CodecResult<Self> {
                    Field::read(input, Version::flexible(version)).map_err(field::codec_error)
                }
            }
        };
    )*};
}
