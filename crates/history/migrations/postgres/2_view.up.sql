-- For people: times and JSON as such, without what belongs to a state that was replaced.
CREATE VIEW history AS
SELECT stream, sequence, to_timestamp(time / 1000.0) AS time,
    CASE level WHEN 0 THEN 'info' WHEN 1 THEN 'warning' ELSE 'error' END AS level,
    actor, action, project, kind, name, entry::json AS entry
FROM entries WHERE replaced = 0;
