//! The files that Confluent's serializers import without a reference, besides `google/protobuf`.

/// The text of a built-in file.
pub(super) fn source(path: &str) -> Option<String> {
    let (package, body) = match path.strip_suffix(".proto")?.rsplit_once('/')? {
        ("google/type", name) => ("google.type", google_type(name)?),
        ("confluent/type" | "confluent/types", "decimal") => {
            ("confluent.type", message("Decimal", "bytes value; uint32 precision; int32 scale"))
        }
        ("confluent/type", "variant") => {
            ("confluent.type", message("Variant", "bytes metadata; bytes value"))
        }
        ("confluent", "meta") => {
            let fields = "string doc; map<string, string> params; repeated string tags; \
                          repeated Rule rules";
            let meta = message("Meta", fields)
                + &message("Rule", "string name; string doc; string expr; string sql");
            let extensions = ["File", "Message", "Field", "Enum", "EnumValue"].map(|kind| {
                let name = kind.replace('V', "_v").to_lowercase();
                format!("extend google.protobuf.{kind}Options {{ Meta {name}_meta = 1088; }}")
            });
            ("confluent", import("descriptor") + &meta + &extensions.concat())
        }
        _ => return None,
    };
    Some(format!("syntax = \"proto3\"; package {package}; {body}"))
}

fn google_type(name: &str) -> Option<String> {
    Some(match name {
        "calendar_period" => enumeration(
            "CalendarPeriod",
            "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR",
        ),
        "color" => {
            let fields = "float red; float green; float blue; google.protobuf.FloatValue alpha";
            import("wrappers") + &message("Color", fields)
        }
        "date" => message("Date", "int32 year; int32 month; int32 day"),
        "datetime" => {
            import("duration")
                + "message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; \
                   int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7; \
                   oneof time_offset { google.protobuf.Duration utc_offset = 8; \
                   TimeZone time_zone = 9; } }"
                + &message("TimeZone", "string id; string version")
        }
        "dayofweek" => enumeration(
            "DayOfWeek",
            "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
        ),
        "decimal" => message("Decimal", "string value"),
        "expr" => {
            message("Expr", "string expression; string title; string description; string location")
        }
        "fraction" => message("Fraction", "int64 numerator; int64 denominator"),
        "interval" => {
            let fields = "google.protobuf.Timestamp start_time; google.protobuf.Timestamp end_time";
            import("timestamp") + &message("Interval", fields)
        }
        "latlng" => message("LatLng", "double latitude; double longitude"),
        "money" => message("Money", "string currency_code; int64 units; int32 nanos"),
        "month" => enumeration(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER \
             OCTOBER NOVEMBER DECEMBER",
        ),
        "phone_number" => format!(
            "message PhoneNumber {{ {} oneof kind {{ string e164_number = 1; \
             ShortCode short_code = 2; }} string extension = 3; }}",
            message("ShortCode", "string region_code; string number")
        ),
        "postal_address" => message(
            "PostalAddress",
            "int32 revision; string region_code; string language_code; string postal_code; \
             string sorting_code; string administrative_area; string locality; \
             string sublocality; repeated string address_lines; repeated string recipients; \
             string organization",
        ),
        "quaternion" => message("Quaternion", "double x; double y; double z; double w"),
        "timeofday" => {
            message("TimeOfDay", "int32 hours; int32 minutes; int32 seconds; int32 nanos")
        }
        _ => return None,
    })
}

fn import(name: &str) -> String {
    format!("import \"google/protobuf/{name}.proto\";")
}

/// A message whose fields are numbered from 1.
fn message(name: &str, fields: &str) -> String {
    let fields = fields.split(';').zip(1..).map(|(field, number)| format!("{field} = {number};"));
    format!("message {name} {{ {} }}", fields.collect::<String>())
}

/// An enum whose values are numbered from 0.
fn enumeration(name: &str, values: &str) -> String {
    let values = values.split(' ').zip(0..).map(|(value, number)| format!("{value} = {number};"));
    format!("enum {name} {{ {} }}", values.collect::<String>())
}
