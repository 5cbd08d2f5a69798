-- pg_dump skips a schema whose name begins with pg_, so the owner's dumps neither gain it nor collide with it.
SET LOCAL allow_system_table_mods = on;
CREATE SCHEMA IF NOT EXISTS pg_quorate;

CREATE OR REPLACE FUNCTION pg_quorate.login(text) RETURNS TABLE (name text, password text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT rolname::text, rolpassword FROM pg_authid
    WHERE rolname = $1 AND rolpassword IS NOT NULL AND rolcanlogin AND NOT rolsuper AND NOT rolreplication
        AND coalesce(rolvaliduntil > now(), true)
$$;

-- The rules of pg_hba.conf for each of these databases, in order, with the roles that groups and patterns stand for.
-- While the server applies earlier rules than the file has, the result is the reason.
CREATE OR REPLACE FUNCTION pg_quorate.access_rules(text[]) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH parsed AS MATERIALIZED (
        SELECT r.*, coalesce(to_jsonb(r) ->> 'file_name', current_setting('hba_file')) AS file
        FROM pg_hba_file_rules() WITH ORDINALITY r
    ), files AS MATERIALIZED (
        SELECT file, string_to_array(encode(pg_read_binary_file(file), 'escape'), E'\n') AS lines
        FROM (SELECT DISTINCT file FROM parsed) named
    ), unquoted AS (
        -- In quotes, a keyword or a group is an ordinary name. The server's view does not show the quotes.
        SELECT ordinality, line_number, type, address, netmask, auth_method, options, error,
            ARRAY(SELECT token FROM unnest(database) token WHERE token !~ '^(all|sameuser|samerole|samegroup)$'
                OR coalesce(strpos(fields[1], '"' || token || '"'), 0) = 0) AS database,
            ARRAY(SELECT token FROM unnest(user_name) token WHERE token !~ '^(all$|[+])'
                OR coalesce(strpos(fields[2], '"' || token || '"'), 0) = 0) AS user_name
        FROM parsed JOIN files USING (file), regexp_match(
            regexp_replace(array_to_string(lines[line_number:line_number + 9], E'\n'), E'\\\\\\\\\r?\n', '', 'g'),
            '^[[:space:]]*[a-z]+[[:blank:]]+((?:"[^"]*"|,[[:blank:]]*|[^[:space:]",])+)[[:blank:]]+((?:"[^"]*"|,[[:blank:]]*|[^[:space:]",])+)') fields
    ), rules AS MATERIALIZED (
        SELECT r.*, CASE WHEN 'all' <> ALL (r.user_name) THEN ARRAY(
            SELECT token FROM unnest(r.user_name) token WHERE token !~ '^[+/]'
            UNION
            SELECT member.rolname::text FROM unnest(r.user_name) token
            JOIN pg_roles role ON '+' || role.rolname = token
            JOIN pg_roles member ON member.rolcanlogin AND NOT member.rolsuper AND pg_has_role(member.oid, role.oid, 'MEMBER')
            WHERE starts_with(token, '+')
            UNION
            SELECT rolname::text FROM unnest(r.user_name) token
            JOIN pg_roles ON CASE WHEN starts_with(token, '/') AND current_setting('server_version_num')::int >= 160000
                THEN rolname ~ substr(token, 2) END
            WHERE starts_with(token, '/')
            ORDER BY 1) END AS users
        FROM unquoted r
    )
    SELECT CASE WHEN EXISTS (SELECT FROM rules WHERE type IS NULL)
        THEN jsonb_build_object('invalid_line', (SELECT min(line_number) FROM rules WHERE type IS NULL))
    WHEN (pg_stat_file(current_setting('hba_file'))).modification > pg_conf_load_time() THEN '"not_loaded"'
    ELSE jsonb_build_object('rules', coalesce(jsonb_agg(jsonb_build_object(
        'database', wanted, 'kind', type, 'address', address, 'netmask', netmask, 'method', auth_method,
        'needs_certificate', EXISTS (SELECT FROM unnest(options) option WHERE starts_with(option, 'clientcert=')),
        'users', CASE WHEN is_named THEN users ELSE ARRAY(
            SELECT member.rolname::text FROM pg_roles role JOIN pg_roles member ON member.oid = role.oid
                OR database && '{samerole,samegroup}' AND NOT member.rolsuper AND pg_has_role(member.oid, role.oid, 'MEMBER')
            WHERE role.rolname = wanted AND coalesce(member.rolname = ANY (users), true) ORDER BY 1) END
    ) ORDER BY ordinality, wanted), '[]')) END
    FROM rules, unnest($1) wanted, LATERAL (SELECT EXISTS (
        SELECT FROM unnest(database) token WHERE token = 'all'
            OR token = wanted AND token NOT IN ('replication', 'sameuser', 'samerole', 'samegroup')
            OR CASE WHEN starts_with(token, '/') AND current_setting('server_version_num')::int >= 160000
                THEN wanted ~ substr(token, 2) END)) named (is_named)
    WHERE error IS NULL AND (is_named OR database && '{sameuser,samerole,samegroup}')
$$;
