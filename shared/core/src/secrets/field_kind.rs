//! Classifies a field of a JSON secret as a setting, a random-looking value or a credential.
//!
//! A secret such as `{"host": "db.internal", "password": "…"}` mixes both. The redactor and the scrub have to remove credentials
//! wherever they occur, but must leave settings alone. Settings take too many forms to be recognized, so this module looks for
//! the signs of a credential, and treats every other field as a setting.
//!
//! [`FieldKind::classify`] is the entry point. It judges the key, splits the value into items, and judges each item.

use serde_json::Value;
use zeroize::Zeroizing;

use super::chance::{
    ends_in_credential, is_address, is_credential_by_key, is_uuid, mentions_password, names_credential,
};
use super::dynamic_reference::HEAD;

/// What the key and the value of a field say about it. The variants are ordered by sensitivity, on which
/// `classify_value` relies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FieldKind {
    /// Nothing points to a credential, as with a region or a host name.
    Setting,
    /// The value looks generated. It may be an API key, but also a public client id.
    Random,
    /// The key names a credential, or the value contains a password or a token.
    Credential,
}

/// No language that people use in names has longer words.
const LONGEST_WORD: usize = 20;

/// How the tokens of well-known services begin.
const TOKEN_PREFIXES: &[&str] = &[
    "eyJ",
    "gho_",
    "ghp_",
    "ghs_",
    "github_pat_",
    "glpat-",
    "npm_",
    "rk_",
    "SG.",
    "sk-",
    "sk_",
    "whsec_",
    "xox",
];

/// The query parameters that carry a credential in a URL, in addition to those that `names_credential` accepts.
const SIGNING_PARAMETERS: &[&str] = &["auth", "key", "sig", "signature"];

impl FieldKind {
    pub fn classify(key: &str, value: &str) -> Self {
        let by_value = Self::classify_value(key, value);

        // The value alone decides if the key names no credential. The value also decides if it is a URL or an ARN, as
        // when the field `dbSecret` has the ARN of another secret. A bare host name is not enough, because a password
        // may look like one. So the address must have a colon.
        let is_url_or_arn = is_address(value) && value.contains(':');
        if !is_credential_by_key(key, value) || is_url_or_arn {
            return by_value;
        }

        // A key such as `DB_PASSWORD` decides by itself. A key such as `TOKEN_FOR_CI` needs a suspicious value too.
        if ends_in_credential(key) || by_value != Self::Setting {
            return Self::Credential;
        }

        // The key only mentions a credential, and the value reads as words. A token or an API key is generated and
        // never reads as words, so `TOKEN_STRATEGY` is a setting. But a person may choose words as a password, so
        // `PASSWORD_HINT` may have one. That is too uncertain for `Credential`, and the field gets `Random`.
        let is_sentence_or_path = value.contains(' ') || value.starts_with('/');
        if mentions_password(key) && !is_sentence_or_path { Self::Random } else { Self::Setting }
    }

    /// Classifies a value by its most sensitive part. It may be a JSON object, a list or a connection string.
    fn classify_value(key: &str, value: &str) -> Self {
        let is_authorization_header =
            value.strip_prefix("Basic ").or_else(|| value.strip_prefix("Bearer ")).is_some_and(looks_random);
        if is_authorization_header || value.contains("PRIVATE KEY-----") {
            return Self::Credential;
        }
        // A value that is itself a dynamic reference only says where a secret is.
        if value.starts_with(HEAD) {
            return Self::Setting;
        }

        let kinds: Vec<Self> = if let Ok(Value::Object(members)) = serde_json::from_str(value) {
            members.iter().map(|(name, member)| Self::classify_member(name, member)).collect()
        } else {
            // `Password = abc` in a connection string has to remain one item when the value is split at spaces.
            let items = Zeroizing::new(value.replace(" = ", "="));
            items.split([' ', '\n', ',', ';', '|']).map(|item| Self::classify_item(key, item)).collect()
        };
        kinds.into_iter().max().unwrap_or(Self::Setting)
    }

    fn classify_member(name: &str, member: &Value) -> Self {
        match member {
            Value::String(text) if !text.is_empty() => Self::classify(name, text),
            // The name of an object or a list, such as `credentials`, says nothing about each value inside.
            Value::Object(_) | Value::Array(_) => {
                let no_key = "";
                Self::classify(no_key, &member.to_string())
            }
            _ => Self::Setting,
        }
    }

    /// Judges one item of a list, a sentence or a connection string.
    fn classify_item(key: &str, item: &str) -> Self {
        if assigns_credential(item) || has_password_before_host(item) {
            return Self::Credential;
        }
        if let Some((_, url)) = item.split_once("://") {
            return Self::classify_url(key, url, is_address(item));
        }
        // `is_address` accepts what only says where something is, such as an ARN, a host or a network.
        if is_address(item) || !may_be_generated(item) {
            return Self::Setting;
        }

        let is_token = TOKEN_PREFIXES.iter().any(|prefix| item.starts_with(prefix));
        if is_token { Self::Credential } else { Self::Random }
    }

    /// Judges a URL without its scheme. The host name is ignored, because DNS names are public. `is_plain_address` says
    /// whether `is_address` accepts the whole URL.
    fn classify_url(key: &str, url: &str, is_plain_address: bool) -> Self {
        let (authority, path) = url.split_once('/').unwrap_or((url, ""));
        // A token may take the place of the user, as in `https://{token}@github.com/shop/app`.
        let has_token_as_user = authority.rsplit_once('@').is_some_and(|(user, _)| looks_random(user));
        if has_token_as_user {
            return Self::Credential;
        }
        if is_plain_address {
            return Self::Setting;
        }

        // The path of a webhook is its token. Elsewhere, a UUID in a path names something, such as a tenant.
        let is_webhook = [key, url].iter().any(|text| text.to_ascii_lowercase().contains("hook"));
        if is_webhook && looks_random(path) {
            return Self::Credential;
        }
        let is_random = |segment: &str| !is_uuid(segment) && may_be_generated(segment);
        if path.split(['/', '?', '&']).any(is_random) { Self::Random } else { Self::Setting }
    }
}

/// Whether a text has `user:password@host`, in a URL or as database drivers write it without a scheme.
fn has_password_before_host(text: &str) -> bool {
    let after_scheme = text.split_once("://").map(|(_, rest)| rest);
    let Some((login, host)) = after_scheme.unwrap_or(text).rsplit_once('@') else { return false };
    let Some((user, password)) = login.split_once(':') else { return false };

    // An ARN may have the same form, as `arn:aws:iam::123456789012:user/ops@example.com` does.
    if password.is_empty() || is_address(text) {
        return false;
    }

    // The `@` may also be in a path, as in `example.com:8443/users/@me`, or before the digest of an image.
    let is_port = password.split_once('/').is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    let is_in_path = is_port || user.contains('/');
    if is_in_path || host.starts_with("sha256:") {
        return false;
    }

    // Without a scheme, `owner:ops@example.com` may as well be a label and a mail address. So the text then counts only
    // if the password has letters and digits and at least eight characters, or in the form of a database driver:
    // `user:pw@tcp(host)` or `jdbc:oracle:thin:user/pw@host`.
    let is_oracle_login = user == "jdbc" && password.contains('/');
    let is_for_driver = is_oracle_login || host.starts_with("tcp(");
    let has_letters_and_digits =
        password.contains(char::is_alphabetic) && password.contains(char::is_numeric) && password.len() >= 8;
    after_scheme.is_some() || is_for_driver || has_letters_and_digits
}

/// Whether a text has a pair such as `Password=…`, or is a URL with a query parameter such as `sig=…`.
fn assigns_credential(text: &str) -> bool {
    let has_query = text.contains('?');
    let mut pairs = text.split(['?', '&']).filter_map(|pair| pair.split_once('='));

    pairs.any(|(name, value)| {
        let is_signing = has_query && SIGNING_PARAMETERS.contains(&name);
        // `UseToken=true` only turns something on.
        let is_switch = ["", "false", "true"].contains(&value);
        // `==` assigns nothing. It ends a text in Base64, for example.
        let is_double_equals = value.starts_with('=');
        (names_credential(name) || is_signing) && !is_switch && !is_double_equals
    })
}

fn may_be_generated(text: &str) -> bool {
    looks_random(text) || looks_like_password(text)
}

/// Whether a text has letters, digits and a special character. Password rules ask for such a character, and names have none.
fn looks_like_password(text: &str) -> bool {
    const MIN_PASSWORD_LENGTH: usize = 8;

    let is_regular_expression = text.starts_with('^') && text.ends_with('$');
    if text.len() < MIN_PASSWORD_LENGTH || is_regular_expression {
        return false;
    }

    has_special_character(text)
        && text.contains(char::is_alphabetic)
        && text.contains(|letter: char| letter.is_ascii_digit())
}

fn has_special_character(text: &str) -> bool {
    if text.contains(['!', '$', '^', '~', '&']) {
        return true;
    }

    // `#` and `@` are ordinary in a mail address, and at the start of a name such as `#deploys`.
    let is_mail_address = text.rsplit_once('@').is_some_and(|(_, host)| host.contains('.'));
    !is_mail_address && text.trim_start_matches(['#', '@']).contains(['#', '@'])
}

/// Whether a text has enough letters and digits that read as neither words nor numbers. `aB3xQ9zK7mWp` looks random,
/// and `orders-queue-2024` does not.
fn looks_random(text: &str) -> bool {
    const MIN_UNREADABLE_CHARACTERS: usize = 12;

    let parts = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    parts.filter(|part| !is_readable(part)).map(str::len).sum::<usize>() >= MIN_UNREADABLE_CHARACTERS
}

/// Whether a run of letters and digits is a short code, a number such as a date or an account, or mostly words.
fn is_readable(part: &str) -> bool {
    const LONGEST_CODE: usize = 3;
    const LONGEST_NUMBER: usize = 14;

    if part.len() <= LONGEST_CODE {
        return true;
    }

    let word_pieces = word_pieces(part);
    let is_number = |piece: &str| piece.starts_with(|letter: char| letter.is_ascii_digit());
    let count_of_numbers = word_pieces.iter().filter(|piece| is_number(piece)).count();

    // A random text such as `aB3xQ9zK` falls into many pieces with fewer than four characters on average.
    let has_short_pieces = word_pieces.len() > 3 && part.len() < word_pieces.len() * 4;
    let is_one_long_word = part.len() > LONGEST_WORD && !part.contains(char::is_uppercase);
    if count_of_numbers > 2 || has_short_pieces || is_one_long_word {
        return false;
    }

    // Count the characters in words and in a single number. They have to be three quarters of the part.
    let mut readable_characters = 0;
    for piece in word_pieces {
        let is_the_only_number = is_number(piece) && count_of_numbers == 1 && piece.len() <= LONGEST_NUMBER;
        if is_the_only_number || is_word(piece) {
            readable_characters += piece.len();
        }
    }
    readable_characters * 4 >= part.len() * 3
}

/// Splits a text between letters and digits, and before a capital that follows a small letter. `OrderAPIs2` becomes
/// `Order`, `APIs` and `2`.
fn word_pieces(part: &str) -> Vec<&str> {
    let stay_together = |one: &u8, next: &u8| {
        one.is_ascii_digit() == next.is_ascii_digit()
            && !(one.is_ascii_lowercase() && next.is_ascii_uppercase())
    };
    part.as_bytes().chunk_by(stay_together).filter_map(|piece| str::from_utf8(piece).ok()).collect()
}

/// Whether a piece from `word_pieces` could be a word: it has a plausible length, a vowel, and no long run of
/// consonants.
fn is_word(piece: &str) -> bool {
    const MOST_CONSONANTS_IN_A_ROW: usize = 4;

    let is_vowel = |letter: char| "aeiouy".contains(letter.to_ascii_lowercase());

    // Several capitals may be an abbreviation before a whole word, as in `APIGateway`. If only one to three small
    // letters follow, as in `XKeq`, the capitals are taken for random.
    let length_after_capitals = piece.trim_start_matches(|letter: char| letter.is_ascii_uppercase()).len();
    let leading_capitals = piece.len() - length_after_capitals;
    let has_odd_capitals = leading_capitals > 1 && (1..=3).contains(&length_after_capitals);

    (3..=LONGEST_WORD).contains(&piece.len())
        && !has_odd_capitals
        && piece.contains(is_vowel)
        && piece.split(is_vowel).all(|consonants| consonants.len() <= MOST_CONSONANTS_IN_A_ROW)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    use sha2::{Digest as _, Sha256};

    use super::*;

    /// Returns texts of 32 characters from the usual alphabets of generated values.
    fn generated() -> Vec<String> {
        let mut texts = Vec::new();
        for seed in 0..200_u32 {
            let bytes = Sha256::digest(seed.to_be_bytes());
            let alphanumeric = STANDARD.encode(bytes).replace(['+', '/'], "");
            for text in
                [hex::encode(bytes), URL_SAFE.encode(bytes), alphanumeric.to_lowercase(), alphanumeric]
            {
                texts.push(text.chars().take(32).collect());
            }
        }
        texts
    }

    /// Checks each field. `{}` stands for 32 random characters.
    #[track_caller]
    fn check(expected: FieldKind, fields: &[(&str, &str)]) {
        for text in generated() {
            for (key, value) in fields {
                let value = value.replace("{}", &text);
                assert_eq!(FieldKind::classify(key, &value), expected, "{key}: {value}");
            }
        }
    }

    #[test]
    fn s26_a_credential_shows_by_its_key_or_by_a_password_or_token_in_it() {
        let fields = [
            ("DB_PASSWORD", "hunter2"),
            ("private_key", "x"),
            ("DB_PASSWORD_PROD", "correct-horse"),
            ("DATABASE_URL", "postgres://shop:hunter2@db.example.com:5432/shop"),
            ("SECRET_KEY_BASE", "9f86d081884c7d659a2feaa0c55ad015"),
            ("webhook", "https://chat.example.com/services/T01/b7f3a9c2e5d14068"),
            ("dsn", "https://9f86d081884c7d65@errors.example.com/42"),
            ("feed", "https://example.com/feed?auth=abc"),
            ("APP_KEY", "correct-horse-battery-staple"),
            ("DB_PASSWORD", "x7k2m9q4w8z1.ab"),
            ("VAULT_SECRET_ID", "3f2504e0-4f89-11d3-9a0c-0305e82c3301"),
            ("signingKey", "9f86d081884c7d659a2feaa0c55ad015"),
            ("SENTRY_DSN", "https://{}@o1.ingest.example.com/42"),
            ("SLACK_WEBHOOK", "https://hooks.example.com/services/T024BE7LD/B0123ABCD/{}"),
            ("STRIPE", "sk_test_{}"),
            ("REDIS_URL", "rediss://:{}@cache.example.com:6379"),
            ("HMAC", "{}"),
            ("MONGO", "mongodb+srv://app:{}@db.example.com/shop?retryWrites=true"),
            ("SQL", "Server=db.example.com;User Id=shop;Password=summer"),
            ("JDBC", "jdbc:mysql://db.example.com/shop?user=shop&password=summer"),
            ("MYSQL_DSN", "app:summer@tcp(db.example.com:3306)/shop"),
            ("ORACLE", "jdbc:oracle:thin:scott/tiger@db.example.com:1521/shop"),
            ("PG_URL", "postgres://app:k3Jx/{}@db.example.com/shop"),
            ("PROXY", "app:Winter2026@proxy.example.com"),
            ("ODBC", "Server=db.example.com; Uid=app; Pwd = Monsoon2026"),
            ("STORAGE", "AccountName=shop;AccountKey={}=="),
            ("AUTHORIZATION", "Basic {}"),
            ("TOKEN_FOR_BILLING", "{}"),
            ("CONNECTION_STRING", "x"),
            ("SMTP", r#"{"host": "mail.example.com", "password": "summer"}"#),
        ];
        check(FieldKind::Credential, &fields);
    }

    #[test]
    fn s26_some_fields_only_look_random() {
        let fields = [
            ("license", "3f2504e0-4f89-11d3-9a0c-0305e82c3301"),
            ("smtp", "Winter2026!"),
            ("stripe", "live_51HqLyjWDarjtT1zdp7dc"),
            ("AUTH0_CLIENT_ID", "{}"),
            ("PASSWORD_OF_REPLICA", "summer"),
            ("STRIPE_PRICE", "price_{}"),
            ("PAGERDUTY_ROUTING", "{}"),
            ("SHEET", "https://docs.example.com/d/{}/edit"),
        ];
        check(FieldKind::Random, &fields);
    }

    #[test]
    fn s26_any_other_field_is_a_setting() {
        for (key, value) in [
            ("NODE_ENV", "production"),
            ("TZ", "Europe/Berlin"),
            ("APP_TITLE", "Acme Shop (EU)"),
            ("MAIL_FROM", "Acme <noreply@example.com>"),
            ("SLACK_CHANNEL", "#deploys"),
            ("AUTH0_DOMAIN", "dev-x8k2m4qz.us.example.com"),
            ("OAUTH_SCOPES", "read:orders write:orders"),
            ("BEDROCK_MODEL", "anthropic.claude-3-5-sonnet-20240620-v1:0"),
            ("CORS_ORIGINS", "https://a.example.com,https://*.example.com"),
            ("SCHEDULE", "rate(5 minutes)"),
            ("ISSUER", "https://login.example.com/72f988bf-86f1-41af-91ab-2d7cd011db47/v2.0"),
            ("JWT_ISSUER", "https://login.example.com/72f988bf-86f1-41af-91ab-2d7cd011db47/v2.0"),
            ("JWKS_URL", "https://login.example.com/.well-known/jwks.json"),
            ("CALLBACK_URL", "https://shop.example.com/api/auth/callback/google"),
            ("WEBHOOK_URL", "https://shop.example.com/api/webhooks/payments"),
            ("SUBNET_CIDR", "10.0.0.0/16"),
            ("NIGHTLY", "cron(0 3 ? * MON-FRI *)"),
            ("LOG_FORMAT", "%(asctime)s %(levelname)s"),
            ("FEATURES", r#"{"newCheckout": true, "theme": "dark"}"#),
            ("NODE_OPTIONS", "--max-old-space-size=4096 --enable-source-maps"),
            ("FLOW", "OrderProcessingStateMachineV2"),
            ("RELEASED", "2026-11-30T20:25:52Z"),
            ("GREETING", "Schön, dass du da bist!"),
            ("user", "db_admin"),
            ("where", "eu-west-1a"),
            ("parameter", "/cdk-bootstrap/hnb659fds/version"),
            ("size", "db.r6g.2xlarge"),
            ("page", "https://example.com/a?lang=en"),
            ("networks", "10.0.0.0/16,2001:db8::/32"),
            ("DATABASE_URL", "postgres://db1.c9x2.eu-west-1.rds.amazonaws.com:5432/shop"),
            ("secretName", "prod/db"),
            ("objectKey", "releases/2024/site.zip"),
            ("pool", "us-east-1_aBcDeFgHi"),
            ("JWT_EXPIRES_IN", "15 minutes"),
            ("PASSWORD_RESET_PAGE", "/account/reset"),
            ("SORT_KEY", "createdAtOrderId"),
            ("ON_CALL", "owner:ops@example.com"),
            ("PROFILE", "https://example.com:8443/users/@me"),
            ("tokenUrl", "https://login.example.com/token"),
            ("TOKENIZER_MODEL", "bert-base-uncased"),
            ("SECRETS_PROVIDER", "aws"),
            ("ACCESS_TOKEN_COOKIE", "access_token"),
            ("ORDER_NUMBER", "^[A-Z]{2}[0-9]{8}$"),
        ] {
            assert_eq!(FieldKind::classify(key, value), FieldKind::Setting, "{key}");
        }
    }
}
